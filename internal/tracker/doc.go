// Package tracker finds the last commit of each table in the primary's physical WAL, and passes it to drivers. With that, a
// replica may answer a global read although it lacks commits to other tables. See "Tracker of tables" in docs/internals/design.md.
//
//	tables.go     the pure core: records in, positions out
//	floors.go     the commits that count for all tables of a database
//	service.go    decodes a source of WAL
//	stream.go     passes the positions to one driver, over HTTP
//	follower.go   the driver's end of that stream
//	positions.go  what the driver knows from it
//
// The tracker knows files, not names, and hashes them into 4,096 buckets. So its memory and each driver's are fixed, and a collision
// only costs offload. A stream has no queue: a slow driver gets several changes in one line.
//
// # Invariant
//
// Take any commit that ends at or before the decoded position, and has changed rows of a file. The floor, or the position of
// the file's bucket, is at or after the end of that commit. A commit that has changed anything else that a query can see, such as
// a definition, ends at or before the floor. Time plays no part in this.
//
// The floor for one database leaves out other databases, and what only a query of unknown tables can see (see sideCatalogs).
package tracker
