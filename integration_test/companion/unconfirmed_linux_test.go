package companion_test

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/netns"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
)

// secretReaders are clients that look for a row and a notification that they must not get.
type secretReaders struct {
	t       *testing.T
	primary *companions.Node
	stop    context.CancelFunc
	running sync.WaitGroup
}

// startSecretReaders starts strong reads, other reads on the primary and Listen, with and without
// companions in the DSN. The test fails if one of them gets the secret.
func startSecretReaders(t *testing.T, c *companions.Cluster, primary *companions.Node) *secretReaders {
	t.Helper()
	execOn(t, primary, "CREATE TABLE secret (n int)")
	ctx, stop := context.WithCancel(context.Background())
	r := &secretReaders{t: t, primary: primary, stop: stop}
	t.Cleanup(r.end)
	for name, dsn := range map[string]string{
		"with companions": c.DSN(),
		"alone":           "helios://postgres@" + primary.Postgres + "/postgres?sslmode=disable",
	} {
		db, err := helios.Open(dsn+"&consistency=strong", helios.WithDialFunc(c.Dial))
		pgtest.OK(t, err)
		t.Cleanup(func() { db.Close() })
		for kind, ctx := range map[string]context.Context{"strong": ctx, "eventual": helios.Primary(helios.WithConsistency(ctx, helios.Eventual))} {
			r.poll(ctx, "a read with consistency "+kind+", "+name, func() (n int, err error) {
				err = db.QueryRowContext(ctx, "SELECT count(*) FROM secret").Scan(&n)
				return n, err
			})
		}
		listens := make(chan struct{})
		begin := sync.OnceFunc(func() { close(listens) })
		r.running.Go(func() {
			defer begin()
			helios.Listen(ctx, db, "secret", func(_ context.Context, n helios.Notification) error {
				if begin(); !n.Missed {
					t.Errorf("Listen, %s, got the notification of a commit that is not confirmed", name)
				}
				return nil
			})
		})
		<-listens
	}
	return r
}

// poll repeats a read until ctx ends or it finds the secret.
func (r *secretReaders) poll(ctx context.Context, what string, read func() (int, error)) {
	r.running.Go(func() {
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		for ; ctx.Err() == nil; <-tick.C {
			if n, err := read(); err == nil && n > 0 {
				r.t.Errorf("%s saw a commit that is not confirmed", what)
				return
			}
		}
	})
}

func (r *secretReaders) end() {
	r.stop()
	r.running.Wait()
}

// A secretWriter is a session with a transaction that writes the secret.
type secretWriter struct {
	conn *pgx.Conn
	done chan error
}

func (r *secretReaders) begin() *secretWriter {
	r.t.Helper()
	w := &secretWriter{connectTo(r.t, r.primary), make(chan error, 1)}
	harness.PgxExec(r.t, pgtest.Context(r.t), w.conn, "BEGIN; INSERT INTO secret VALUES (1); NOTIFY secret")
	return w
}

// commit returns when the commit of w waits for the gate.
func (r *secretReaders) commit(w *secretWriter) {
	r.t.Helper()
	ctx, pid := pgtest.Context(r.t), w.conn.PgConn().PID()
	go func() {
		_, err := w.conn.Exec(ctx, "COMMIT")
		w.done <- err
	}()
	harness.Await(r.t, "the commit to wait", func() bool { return len(w.done) > 0 || waitsForStandby(ctx, r.t, r.primary, pid, "0s") })
}

// watch returns when the readers have had the time for many reads.
func (r *secretReaders) watch() {
	began := time.Now()
	harness.Await(r.t, "a second to pass", func() bool { return time.Since(began) > time.Second })
}

// A commit waits on a primary that is replaced. No client sees it, whatever happens to the primary.
func TestNoClientSeesAWaitingCommitOfAReplacedPrimary(t *testing.T) {
	tier.Nightly(t)
	const relaxed = "--fencing=relaxed"
	for _, tt := range []struct {
		name  string
		flags []string
		then  func(d *partitionable, r *secretReaders, w *secretWriter)
	}{
		{"strict", nil, func(*partitionable, *secretReaders, *secretWriter) {}},
		{"relaxed, companion stopped, commit cancelled", []string{relaxed}, func(d *partitionable, r *secretReaders, w *secretWriter) {
			pgtest.OK(d.t, d.primary.StopCompanion())
			r.watch()
			if got := valueOn(d.t, d.primary, "SELECT count(*)::text FROM secret"); got != "0" {
				d.t.Errorf("rows on the old primary without the driver: %s, want 0", got)
			}
			pgtest.OK(d.t, w.conn.PgConn().CancelRequest(pgtest.Context(d.t)))
		}},
		{"relaxed, a backend crashes", []string{relaxed}, func(d *partitionable, _ *secretReaders, _ *secretWriter) { killABackend(d.t, d.primary) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			d := startPartitionable(t, append(tt.flags, semisyncFlag)...)
			r := startSecretReaders(t, d.c, d.primary)
			w := r.begin()
			d.inject(func(n *netns.Network) error { return n.Cut(d.primary.Name, d.leader.Name, d.standby.Name) })
			r.commit(w)
			d.awaitSuccessor()
			tt.then(d, r, w)
			if err := <-w.done; err == nil {
				t.Error("the commit on the old primary succeeded")
			}
			r.watch()
			if got := valueOn(t, d.primary, "SELECT count(*)::text FROM secret"); got == "1" {
				t.Error("the old primary shows the commit")
			}
		})
	}
}

// killABackend kills a backend of a server, as the OOM killer does.
func killABackend(t testing.TB, n *companions.Node) {
	t.Helper()
	conn := connectTo(t, n)
	defer conn.Close(context.Background())
	pgtest.OK(t, syscall.Kill(int(conn.PgConn().PID()), syscall.SIGKILL))
}

// All nodes are cut off from each other for longer than a lease, and the primary's companion is restarted
// meanwhile. The commit that has waited succeeds when the network is back.
func TestAWaitingCommitSucceedsWhenTheLeaseIsBack(t *testing.T) {
	tier.CI(t)
	d := startPartitionable(t, semisyncFlag, "--fencing=relaxed")
	r := startSecretReaders(t, d.c, d.primary)
	w := r.begin()
	d.inject(func(n *netns.Network) error {
		return errors.Join(n.Cut(d.primary.Name, d.leader.Name, d.standby.Name), n.Cut(d.leader.Name, d.standby.Name))
	})
	r.commit(w)
	harness.Await(t, "the primary to refuse writes", func() bool { return valueOn(t, d.primary, "SHOW default_transaction_read_only") == "on" })
	pgtest.OK(t, errors.Join(d.primary.KillCompanion(), d.primary.Start()))
	r.watch()
	r.end()
	d.heal()
	err := <-w.done
	if b := awaitBulletin(t, d.c, "the cluster is healthy", companions.Healthy(3)); b.Primary == d.primary.Name && err != nil {
		t.Errorf("the commit that has waited = %v, want success", err)
	}
}

// The only standby is away, so that a commit waits. The primary crashes, and its recovery makes the commit
// visible. Clients of the driver see it only when the standby has it.
func TestNoClientSeesAWaitingCommitAfterARestart(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, Flags: []string{semisyncFlag}})
	primary := primaryOf(t, c)
	standby := c.Nodes[1]
	awaitOverview(t, c, "commits to wait for the standby", func(o *api.Overview) bool { return o.SyncSet.K == 1 })
	r := startSecretReaders(t, c, primary)
	w := r.begin()
	pgtest.OK(t, standby.Kill())
	r.commit(w)
	r.watch()
	killABackend(t, primary)
	harness.Await(t, "the primary to have recovered the commit", func() bool { return valueOn(t, primary, "SELECT count(*)::text FROM secret") == "1" })
	r.watch()
	r.watch()
	r.end()
	pgtest.OK(t, standby.Start())
	db := harness.OpenDSN(t, c.DSN()+"&consistency=strong&failover_wait=5m")
	if n := harness.Value[int](t, pgtest.Context(t), db, "SELECT count(*) FROM secret"); n != 1 {
		t.Errorf("rows when the standby is back = %d, want 1", n)
	}
}
