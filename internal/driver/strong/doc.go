// Package strong has the checks that let replicas answer reads with consistency=strong.
//
// Before the read, the replica must have replayed the primary's position. After it, the primary must
// show all commits that the replica shows. Reads that run at the same time share these queries. If a
// check fails, the primary executes the read. See "Strong reads on replicas" in docs/internals/design.md.
package strong
