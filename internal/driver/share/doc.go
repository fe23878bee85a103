// Package share lets concurrent reads share round trips.
//
// A node is crowded if it has more statements than connections, or concurrent ones behind a pooler. Reads
// for such a node form a group. The first read is the leader: its caller waits for a connection, and then sends
// all reads that have joined, with one Sync. A central sender would limit a machine with many processors, so several groups run at once.
// Package speed says which texts have been fast enough for a group, and how large and how many the groups may be.
//
//	sharer.go     Sharer.Do, which a caller of a read calls
//	arguments.go  which arguments need no code of the application
//	line.go       the groups of one node
//	group.go      the round trip of one group
//
// # Invariants
//
//   - A group is closed before it is sent. So its transaction, and with it now() and every snapshot, begins
//     after each of its calls has begun.
//   - A read gets an answer only if the whole transaction has succeeded. Otherwise its caller executes it
//     alone. This package returns no error and repeats nothing.
//   - An answer of a replica comes with its evidence. Whether the rows are fresh is left to the caller and package fresh.
//   - One stall of a node keeps a text out of groups only until a few of its reads have been fast again.
//   - The arguments of a read are not used after Sharer.Do has returned.
//
// Everything is safe for concurrent use, except a Read, which belongs to its caller.
package share
