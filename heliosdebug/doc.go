// Package heliosdebug shows why reads of a program run on the primary. Its page lists the statements that cost the
// primary most time as reads, each with its reason and remedy. Like net/http/pprof, it belongs on a debug port:
//
//	mux.Handle("/debug/helios", heliosdebug.Handler(db))
//
// The page has no arguments and no constants of statements. It does have their texts, and it asks for no login.
package heliosdebug
