package guard

import "time"

// Orders tell the guard what to do with PostgreSQL if the companion ends or freezes. New Orders
// replace the earlier ones. All times are measured with the companion's clock, which continues
// while the machine is suspended.
type Orders struct {
	Now time.Duration // when the orders were given
	// If no new orders arrive for the time Silence, the companion counts as frozen.
	Silence time.Duration

	// WritesUntil is the earliest time at which another node may become the primary. It is 0 if the
	// server is not the primary. From this time on, the guard protects the cluster if the companion
	// has ended or is frozen: it makes the server refuse writes, or stops the server if Stop is set.
	// It does nothing if Others are too few to elect a primary.
	WritesUntil time.Duration
	Stop        bool
	Grace       time.Duration // how long after WritesUntil the server may still run while the ports of Others are closed
	Voters      int           // voting companions, including this one if it votes
	Others      []string      // addresses of the other voting companions
	// RefuseWrites makes the server refuse writes at once, although the companion runs.
	RefuseWrites bool

	// Upstream is the primary_conninfo with which a standby connects directly to the primary. The
	// guard sets it when the companion is frozen. The companion's relay is then frozen too: it
	// accepts connections but does not answer. The walreceiver would wait for the relay for ever,
	// because connect_timeout has no effect on a walreceiver (libpqrcv_connect in
	// libpqwalreceiver.c).
	Upstream string
}
