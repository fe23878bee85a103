// Package catalog gives the class of a statement. It caches the results of package router, and reads
// from PostgreSQL's catalog what the functions, views and operators in the statements do.
//
// It reads in the background: no statement waits for it. See "The catalog" in docs/design.md.
package catalog
