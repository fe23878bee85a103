// Package pglog finds in PostgreSQL's log why a server has ended, and shortens errors that quote the
// log to one line. It also rotates the log. It knows the English messages. For other languages it finds no cause.
//
// The package has no state. Its results contain single messages, never statements or their values.
package pglog
