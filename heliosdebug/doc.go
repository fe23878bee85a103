// Package heliosdebug shows why reads of a program run on the primary. Its page adds up the primary's time by cause
// and by table, and lists the costliest statements with their remedies. Like net/http/pprof, it belongs on a debug port:
//
//	mux.Handle("/debug/helios", heliosdebug.Handler(db))
//
// The page has no arguments and no constants of statements. It does have their texts and the names of the calling functions, and it asks for no login.
package heliosdebug
