// Package tracker finds the last commit of each table in the primary's physical WAL, and passes it to drivers. With that, a
// replica may answer a global read although it lacks commits to other tables. See "Tracker of tables" in docs/internals/design.md.
//
//	tables.go     the pure core: records in, positions out
//	floors.go     the commits that count for all tables of a database
//	service.go    decodes a source of WAL
//	stream.go     passes the positions to one driver, over HTTP
//	follower.go   the driver's end of that stream
//	positions.go  what the driver knows from it
//	status.go     why it does not help
//
// The tracker knows files, not names, and hashes them into 4,096 buckets. So its memory and each driver's are fixed, and a collision
// only costs offload. A stream has no queue: a slow driver gets several changes in one line.
//
// # Invariant
//
// Take any commit that ends at or before the decoded position, and has changed rows of a file. The floor, or the position of
// the file's bucket, is at or after the end of that commit. A commit that has changed a definition in the driver's database, or one for
// all databases, ends at or before the floor. For a driver that names no database, that holds for anything else that a query can
// see. Time plays no part in this.
package tracker
