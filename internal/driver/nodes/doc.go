// Package nodes knows which PostgreSQL servers exist, and in which state they are.
//
// A [Set] probes its nodes, listens to companions, and publishes the result as immutable [Routes],
// which statements read without locks. A [Node] has two parts: its address, with the pool of
// connections, and the server behind it, with its load and its proven WAL position. Other packages
// use both only through the methods of the node.
//
// The package knows nothing about statements or sessions. It owns all goroutines of a cluster:
// when [Set.Close] returns, they have ended.
package nodes
