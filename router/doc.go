// Package router classifies SQL statements and chooses a node for them. It does no I/O and
// starts no goroutine.
//
// Applications need only the types that package helios refers to. The rest is for helios itself.
//
// # Classification
//
// [Classify] reads an SQL text once, with a lexer for PostgreSQL's tokens, and finds its [Class]. A
// [Cache] keeps the results. The classifier knows keywords, quotes, comments and parentheses. It
// knows only the part of the grammar that shows whether a statement may change something. A full
// parser would take about a hundred times as long.
//
// A [Catalog] contains what functions, views and operators of the application do. The text alone
// does not show that. With a [Fact] for each name, a statement also gets its [Footprint].
//
// # Invariants
//
//   - A statement is a [Read] only if the text and the catalog prove it. Unknown statements, unknown
//     functions and invalid text go to the primary.
//   - The whole text is always read. So the flags about session state and settings hold for
//     every statement in it.
//   - The class does not depend on comments, white space or the case of letters.
//   - A [Statement] does not change, except through [Statement.Learn].
//
// Some writes show neither in the text nor in the catalog. A standby refuses them, and the driver
// then calls [Statement.Learn]. Quotes are read with standard_conforming_strings on, which is the
// default since PostgreSQL 9.1.
//
// Statements and caches are safe for concurrent use. A text that is in the cache costs no
// allocation.
package router
