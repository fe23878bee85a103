// Package stats records the lag of each replica: the newest value, its history, its trend
// and its quantiles.
//
// This package is for helios itself, not for applications.
//
// A [Monitor] gets the WAL positions of the primary and the replicas at a fixed interval. One such
// update is called a round. The monitor computes the lag with a [lag.History], which never compares the
// clocks of two machines.
//
// # Invariants
//
//   - A lag is never too small. If there is no recent position of the primary, a replica
//     that has replayed all known WAL has an unknown lag, not a lag of zero.
//   - A round allocates no memory for known replicas, and takes a few microseconds for
//     each. More expensive work is done when a report is requested.
//   - The memory for each replica is limited.
//
// The companion server uses this package. The driver uses only [lag], so that it does not
// need the library for quantiles.
package stats
