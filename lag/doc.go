// Package lag computes the age of the data that a replica shows.
//
// This package is for helios itself, not for applications.
//
// It never compares the clocks of two machines. One observer records the WAL positions of the
// primary in a [History], with the times of its own clock. The replay position of a replica is then
// looked up there. So the lag of a disconnected replica grows, and the lag of a replica that has
// replayed everything is zero. Other measures get one of these cases wrong. The difference of
// received and replayed WAL does not grow while the replica is disconnected. The age of the last
// transaction grows while the primary is idle.
//
// # Invariants
//
//   - The package does no I/O, starts no goroutines and reads no clock. The time is an
//     argument.
//   - Errors are on the safe side: a lag may be too large, but not too small. A position
//     that a replica must have replayed may be too high, but not too low. Removing samples
//     makes answers less precise, but never wrong.
package lag
