package companion_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// logged returns the output of a cluster's companions, and the function for [companions.Options] that fills it.
func logged(t *testing.T) (*harness.LogText, func(node string) io.Writer) {
	log := new(harness.LogText)
	return log, func(node string) io.Writer { return io.MultiWriter(log, harness.Output(t, node)) }
}

// tearRecord leaves the replicas with the first pages of a record. While a
// transaction is open, the walwriter flushes only full pages (XLogBackgroundFlush in xlog.c).
func tearRecord(t *testing.T, primary *companions.Node, size int, replicas ...*companions.Node) {
	t.Helper()
	// Its list of running transactions would flush the rest.
	writer := queryOn[int](t, primary, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'")
	pgtest.OK(t, syscall.Kill(writer, syscall.SIGSTOP))
	conn := connectTo(t, primary)
	t.Cleanup(func() { conn.PgConn().Conn().Close() })
	begin := queryOn[string](t, primary, "SELECT pg_current_wal_insert_lsn()::text")
	_, err := conn.Exec(pgtest.Context(t), fmt.Sprintf("BEGIN; SELECT pg_logical_emit_message(true, 'torn', repeat('x', %d))", size))
	pgtest.OK(t, err)
	for _, n := range replicas {
		harness.Await(t, n.Name+" to receive the full pages", func() bool {
			return queryOn[bool](t, n, "SELECT pg_last_wal_receive_lsn() - $1::text::pg_lsn > $2", begin, size-8192)
		})
	}
}

const startedSQL = "SELECT pg_postmaster_start_time()::text"

func TestAReplicaWithATornRecordPastTheForkKeepsRunning(t *testing.T) {
	tier.Nightly(t)
	for name, size := range map[string]int{"in one segment": 100_000, "across segments": 20 << 20} {
		t.Run(name, func(t *testing.T) {
			log, output := logged(t)
			c := startCompanions(t, companions.Options{Nodes: 3, Output: output, Flags: []string{"--replication_mode=semisync", "--k=1", "--lease=4s"}})
			old := primaryOf(t, c)
			replicas, started := othersThan(c, old), map[*companions.Node]string{}
			execOn(t, old, "CREATE TABLE t (n int)", fmt.Sprintf("SELECT pg_logical_emit_message(true, 'pad', repeat('x', %d))", rand.IntN(8192)))
			for _, n := range replicas {
				started[n] = queryOn[string](t, n, startedSQL)
			}
			tearRecord(t, old, size, replicas...)
			pgtest.OK(t, old.Kill())
			next := c.Node(awaitBulletin(t, c, "a new primary", companions.NewPrimary(old.Name)).Primary)
			second := thirdOf(c, old, next)
			harness.Await(t, "a commit", func() bool { return valueOn(t, next, "INSERT INTO t VALUES (1) RETURNING 'done'") == "done" })
			harness.Await(t, second.Name+" to replay it", func() bool { return valueOn(t, second, "SELECT (count(*) > 0)::text FROM t") == "true" })
			mayStick := harness.Major == 13 && strings.Contains(log.String(), "waits for the rest of a record") // 13.16 does
			if now := queryOn[string](t, second, startedSQL); now != started[second] && !mayStick {
				t.Errorf("%s was restarted at %s", second.Name, now)
			}
			if strings.Contains(log.String(), "must be rewound") {
				t.Errorf("%s was taken for diverged", second.Name)
			}
		})
	}
}

// The replay of the replica is before the fork, as it is with a torn record. But its files have a commit past the fork.
func TestAPausedReplicaWithRecordsPastTheForkIsRewound(t *testing.T) {
	tier.Nightly(t)
	log, output := logged(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Witness: true, Output: output})
	_, err := c.Add("x", true)
	pgtest.OK(t, err)
	awaitBulletin(t, c, "both witnesses vote", companions.Healthy(5))
	old, ahead := primaryOf(t, c), standbyOf(t, c)
	behind := thirdOf(c, old, ahead)
	execOn(t, ahead, "SELECT pg_wal_replay_pause()")
	execOn(t, old, "CREATE TABLE t (n int)")
	harness.Await(t, "the table", func() bool { return valueOn(t, behind, "SELECT count(*)::text FROM t") == "0" })
	pgtest.OK(t, behind.Kill())
	execOn(t, old, "INSERT INTO t VALUES (1)")
	tearRecord(t, old, 100_000, ahead)
	pgtest.OK(t, ahead.Freeze())
	pgtest.OK(t, old.Kill())
	pgtest.OK(t, behind.Start())
	awaitBulletin(t, c, behind.Name+" is the primary", companions.NewPrimary(old.Name))
	harness.Await(t, "a commit", func() bool { return valueOn(t, behind, "INSERT INTO t VALUES (2) RETURNING 'done'") == "done" })
	pgtest.OK(t, ahead.Thaw())
	harness.Await(t, ahead.Name+" to have only the row of the new primary", func() bool {
		return valueOn(t, ahead, "SELECT string_agg(DISTINCT n::text, ',') FROM t") == "2"
	})
	awaitRewind(t, log, ahead)
}

// awaitRewind waits until the companion of n has logged a rewind.
func awaitRewind(t *testing.T, log *harness.LogText, n *companions.Node) {
	t.Helper()
	rewound := regexp.MustCompile(`now a replica" node=` + n.Name + ` of=\S+ by=rewind`)
	harness.Await(t, n.Name+" to be rewound", func() bool { return rewound.MatchString(log.String()) })
}
