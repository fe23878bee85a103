// Package catalog gives the class and the tables of a statement. It caches the results of package
// router, and looks up in PostgreSQL's catalog what the names in the statements mean.
//
//	catalog.go  which names are in use, and for how long their facts can be trusted
//	follow.go   the goroutine that looks up new names, and checks the known ones for changes
//	query.go    its query, which locks no table of the application
//	object.go   what one row of the answer means
//	facts.go    the rules: what a name does, together with all objects that it leads to
//
// See "The catalog" in docs/design.md.
package catalog
