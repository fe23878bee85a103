// Package companions runs complete clusters on this machine, and causes faults in them. Each node
// is a companion and its PostgreSQL server. The package is for tests and the demo.
//
// Every companion runs in its own process, so that it can be killed and frozen like a machine. This
// package makes no decisions: the companions themselves react to faults.
package companions
