package driver_test

import (
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The primary crashes under load, and the best replica is promoted. The guarantees also hold for
// users that may not call all system functions that the driver uses.
func TestWritesResumeAfterTheCrashOfThePrimary(t *testing.T) {
	tier.Quick(t)
	for name, attributes := range map[string]string{
		"for a superuser":            "SUPERUSER",
		"for a member of pg_monitor": "IN ROLE pg_monitor",
		"for an ordinary user":       "",
	} {
		t.Run(name, func(t *testing.T) {
			if attributes != "" {
				tier.Nightly(t)
			}
			crash(t, attributes)
		})
	}
}

// crash runs the test with a user that has these role attributes.
func crash(t *testing.T, attributes string) {
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	pgtest.OK(t, c.CreateUser(t.Context(), "app", attributes))
	pgtest.OK(t, c.Primary().Exec(t.Context(), "GRANT ALL ON SCHEMA public TO app"))
	pgtest.OK(t, c.WaitCaughtUp(pgtest.Context(t)))
	db := openAs(t, c, "app")
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	l := startLoad(t, db, 8, 2, 4)
	replicated(t, c)
	l.awaitWrites(t, 200)

	killed := time.Now()
	pgtest.OK(t, c.Kill(c.Primary()))
	next, err := c.BestReplica(ctx)
	pgtest.OK(t, err)
	promoting := time.Now()
	pgtest.OK(t, c.Promote(ctx, next))
	promoted := time.Now()
	pgtest.OK(t, c.Follow(ctx, next))
	l.awaitWrites(t, 500)
	l.stop()

	first := l.firstSince(promoting)
	gap := first.Sub(promoted)
	t.Logf("FIGURES crash (%s): promoted %v after the kill, first write %v after that; writes %d, reads %d, errors: %s",
		attributes, promoted.Sub(killed).Round(time.Millisecond), gap.Round(time.Microsecond), l.count.Load(), l.reads.Load(), l.kinds())
	l.allow(t, "write: outcome unknown", "write: not committed", falseAlarm, falseAlarmToWriter)
	l.verify(t, next)
	fewFalseAlarms(t, known)
	if t.Failed() {
		harness.ListNodes(t, known)
	}
}

// A session can receive ErrWriteLost although its write was kept. After a commit, the driver reads
// the server's WAL position for the session's token. This position can include WAL of other
// sessions that no standby has received. The token is then beyond the beginning of the new
// timeline, and the driver assumes a loss.
const (
	falseAlarm         = "read: acknowledged write lost in a failover"
	falseAlarmToWriter = "write: acknowledged write lost in a failover"
)

// fewFalseAlarms fails the test if more ErrWriteLost errors were returned than there are sessions.
// The method [load.verify] checks that no write is lost.
func fewFalseAlarms(t testing.TB, known *helios.Cluster) {
	t.Helper()
	const sessions = 1 + 4 + 2 // sessions of the load: the handle's, the writers' and the transactors'
	if n := known.Stats().WritesLost; n > sessions {
		t.Errorf("ErrWriteLost was returned %d times to %d sessions, want at most once each", n, sessions)
	}
}
