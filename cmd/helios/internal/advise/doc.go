// Package advise is helios route. It shows where the driver sends the statements of a text, an SQL
// file or a server log, and what would let a replica answer more of them.
package advise
