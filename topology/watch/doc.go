// Package watch collects evidence about the nodes of a cluster for a
// [topology.Board]. [Prober] sends an SQL query to every node again and again, as an
// ordinary user, over a connection of its own. [Listener] receives the bulletins of
// companions, if there are any. A bulletin arrives as soon as something changes. The
// prober runs in any case.
//
// This package is for helios itself, not for applications.
//
// # Invariants
//
//   - A node that hangs does not delay the probes of others: every node has its own
//     goroutine, connection and deadline.
//   - No goroutine is left when Run returns.
//   - A node whose connection limit is reached is not reported as down.
//   - Bulletins that are older than one received before are ignored, whichever companion
//     sends them.
//   - Nothing that is sent to a companion, such as a token, gets into a log or an error,
//     even if the companion sends it back.
//
// # What an ordinary user can see
//
// Every user sees the role, the positions, the system identifier, and the timeline of a
// primary at once. The timeline of a replica needs pg_monitor or pg_read_all_stats. Other users
// see it only in the control file, which the replica updates at restart points, minutes after a
// failover. Until then [topology.Node.OnTimeline] is false for the newer timeline.
//
// With Prober.Mark, the prober then creates an empty temporary view with a random name on the
// primary. Its row in pg_class exists only in WAL of the primary's timeline, so a replica that
// shows the row has followed that timeline. The prober drops the view when no replica needs it.
// It creates none while companions report the timelines, or if the database has an event trigger.
//
// A promoted node reports the switch point until it restarts. From then on, a user can read it after
// GRANT EXECUTE ON FUNCTION pg_read_file(text, bigint, bigint, boolean).
package watch
