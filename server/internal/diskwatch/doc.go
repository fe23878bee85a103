// Package diskwatch finds out whether the disks of a node hang. Such a node still answers queries from memory, so a
// health check does not notice it.
//
// On a primary, the disk is stalled while the flushed WAL stands still and one of these is true:
//
//   - A transaction waits for the WAL to be written.
//   - A session may be waiting for another file, and a test of the disk does not end. The test flushes a small file.
//
// A disk that completes other writes meanwhile is only slow, so that time does not count for a failover.
//
// A standby has no commits that would show a stall. It runs the test when the leader asks for that.
//
// # Invariants
//
//   - Nothing is written while no session is at work and the leader asks for no test.
//   - Only the goroutine of a volume writes, so the observation goes on while the disk hangs.
//
// Only package agent uses it.
package diskwatch
