// Package ports hands out TCP ports of 127.0.0.1 for the servers of tests, benchmarks and the demo.
// All processes on a machine that use it get different ports.
//
// A test that keeps its own listener open may listen on port 0 instead. It must not close that
// listener and pass the port to a server: an outgoing connection can take the port in between.
package ports
