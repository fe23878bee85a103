// Package catalog gives the class and the tables of a statement. It caches the results of package
// router, and looks up in PostgreSQL's catalog what the names in the statements mean. Only statements
// cause look-ups.
//
//	catalog.go  the names, and the events that make their facts old
//	entry.go    one name, with the time of its last check
//	check.go    when a statement asks for a check, and when it waits for it
//	written.go  writes whose tables must be confirmed before a read relies on them
//	follow.go   the goroutine that carries out the checks
//	replica_reader.go  a replica that takes the checks of known names off the primary
//	files.go    the files behind a name, for a tracker of tables
//	file_search.go  their look-up on that replica
//	confirm.go  when that replica, or a tracker, confirms them
//	query.go    its query, which locks no table of the application
//	object.go   what one row of the answer means
//	facts.go    the rules: what a name does, together with all objects that it leads to
//	extensions.go  the code in C that leaves the tables of a read known
//
// The query follows the OIDs in stored definitions. Functions such as pg_get_viewdef would lock every table
// below a view, and could fill the server's lock table. A check compares the xmin of the catalog's rows.
//
// A name may mean several functions or operators, because the types of the arguments choose. The least
// safe one counts.
//
// See "The catalog" in docs/internals/design.md.
package catalog
