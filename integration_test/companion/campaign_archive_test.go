package companion_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/integration_test/internal/walarchive"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/wal"
)

// openArchive returns an empty archive, and removes it at the end of the test.
func openArchive(t *testing.T) *walarchive.Archive {
	t.Helper()
	a, err := walarchive.Open()
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, a.Close()) })
	return a
}

// startArchiving makes all nodes use the archive, and takes the base backup.
func (r *campaign) startArchiving() {
	r.t.Helper()
	r.ready()
	for _, n := range r.c.Nodes {
		for name, value := range r.archive.Settings() {
			r.execOn(n, fmt.Sprintf("ALTER SYSTEM SET %s = $value$%s$value$", name, value))
		}
	}
	r.must(r.onAll((*companions.Node).Kill)) // archive_mode needs a restart
	r.must(r.onAll(restart))
	_, err := r.awaitHealthy(pgtest.Context(r.t))
	r.must(err)
	primary := r.primary()
	_, port, err := net.SplitHostPort(primary.Postgres)
	r.must(err)
	// The socket can be reached from every network namespace.
	r.must(r.archive.Backup(pgtest.Context(r.t), fmt.Sprintf("host='%s.run' port=%s user=%s", primary.Dir, port, pgctl.Superuser)))
}

// execOn runs a statement on a node without the driver.
func (r *campaign) execOn(n *companions.Node, sql string) {
	r.t.Helper()
	conn := connectTo(r.t, n)
	defer conn.Close(context.Background())
	_, err := conn.Exec(r.limit(), sql)
	r.must(err)
}

// switchWAL completes the primary's current segment.
func (r *campaign) switchWAL(primary *companions.Node) {
	r.t.Helper()
	r.execOn(primary, "SELECT pg_switch_wal()")
}

// walOfPrimary returns the end of the primary's WAL, and the history of its timeline.
func (r *campaign) walOfPrimary() (end wal.Position, history wal.History) {
	r.t.Helper()
	conn := connectTo(r.t, r.primary())
	defer conn.Close(context.Background())
	var lsn, timeline string
	var file []byte
	r.must(conn.QueryRow(r.limit(), `SELECT lsn::text, timeline, pg_read_binary_file('pg_wal/' || timeline || '.history', 0, 1 << 20, true)
		FROM pg_current_wal_lsn() lsn, left(pg_walfile_name(lsn), 8) timeline`).Scan(&lsn, &timeline, &file))
	_, err := fmt.Sscanf(timeline, "%X", (*uint32)(&end.Timeline))
	r.must(err)
	end.LSN, err = wal.ParseLSN(lsn)
	r.must(err)
	if end.Timeline > 1 {
		history, err = wal.ParseHistory(end.Timeline, file)
		r.must(err)
	}
	return end, history
}

// checkArchive waits until the archive has all completed WAL of the cluster, and returns the
// cluster's timeline. If files stay missing, the test fails, but its rounds continue.
func (r *campaign) checkArchive() wal.Timeline {
	r.t.Helper()
	end, history := r.walOfPrimary()
	limit := healLimit
	if r.result.archive != "" { // a hole stays, and each further round would wait for it
		limit = time.Second
	}
	err := harness.Poll(harness.Within(r.t, limit), 20*time.Millisecond, func() error {
		if missing := r.archive.Missing(end, history); len(missing) > 0 {
			return fmt.Errorf("the archive lacks %v", missing)
		}
		return nil
	})
	if err != nil {
		r.result.archive = "**incomplete**"
		r.t.Errorf("CAMPAIGN %s, round %d: %v", r.result.fault.name, r.round+1, err)
	}
	return end.Timeline
}

// checkRestore restores the backup with the whole archive, and looks for every acknowledged row.
// The writers must have stopped.
func (r *campaign) checkRestore() {
	r.t.Helper()
	r.switchWAL(r.primary())
	r.withRestored(false, func(conn *pgx.Conn) {
		rows, _ := conn.Query(r.limit(), "SELECT id FROM ledger") // CollectRows returns the error
		ids, err := pgx.CollectRows(rows, pgx.RowTo[int64])
		r.must(err)
		verdict := r.ledger.Judge(ids)
		r.t.Log("FIGURES restored from the archive:", verdict)
		if err := verdict.Err(0); err != nil {
			r.result.archive = fmt.Sprintf("**a restore lacks %d rows**", len(verdict.Lost))
			r.must(fmt.Errorf("in a server restored from the archive: %w", err))
		}
	})
	if r.result.archive == "" {
		r.result.archive = "complete"
	}
}

// restoreDrill restores the backup into a server that writes its own timeline to the archive.
func (r *campaign) restoreDrill() {
	r.t.Helper()
	r.withRestored(true, func(conn *pgx.Conn) {
		_, err := conn.Exec(r.limit(), "CREATE TABLE drill AS SELECT generate_series(1, 1000)")
		r.must(err)
		var segment string
		r.must(conn.QueryRow(r.limit(), "SELECT pg_walfile_name(pg_switch_wal())").Scan(&segment))
		r.must(harness.Poll(r.limit(), 20*time.Millisecond, func() error {
			if !r.archive.Has(segment) || !r.archive.Has(segment[:8]+".history") {
				return fmt.Errorf("the drill has not archived %s and its history file", segment)
			}
			return nil
		}))
		r.t.Log("FIGURES the drill has archived", segment)
	})
}

// withRestored calls a function with a session of a server that was restored from the archive, and
// then removes the server. See [walarchive.Archive.Restore] for the parameter archives.
func (r *campaign) withRestored(archives bool, use func(*pgx.Conn)) {
	r.t.Helper()
	timeline, ctx := r.checkArchive(), pgtest.Context(r.t)
	port, err := ports.Take()
	r.must(err)
	defer ports.Give(port)
	server, err := r.archive.Restore(ctx, timeline, port, archives)
	if server != nil {
		defer func() { pgtest.OK(r.t, errors.Join(server.Close(), server.Remove())) }()
	}
	r.must(err)
	var conn *pgx.Conn
	r.must(harness.Poll(r.limit(), 20*time.Millisecond, func() (err error) {
		conn, err = server.Connect(ctx)
		return err
	}))
	defer conn.Close(ctx)
	use(conn)
}
