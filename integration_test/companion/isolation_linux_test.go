package companion_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/netns"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A directReader reads from one server without the driver. It may run on a host that is cut off
// together with the server.
type directReader struct {
	t   *testing.T
	cfg *pgx.ConnConfig
}

func (d *partitionable) directReader(host string, of *companions.Node) *directReader {
	d.t.Helper()
	cfg, err := pgx.ParseConfig(fmt.Sprintf("postgres://%s@%s/postgres?sslmode=disable", pgctl.Superuser, of.Postgres))
	pgtest.OK(d.t, err)
	cfg.DialFunc = d.net.Dial(host)
	return &directReader{d.t, cfg}
}

// reads() reads from the server on a new connection, and returns the time at which the server was
// started.
func (v *directReader) reads() (began time.Time, err error) {
	ctx, cancel := context.WithTimeoutCause(v.t.Context(), 10*time.Second, errors.New("no answer within 10s"))
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, v.cfg)
	if err != nil {
		return began, err
	}
	defer conn.Close(ctx)
	err = conn.QueryRow(ctx, "SELECT pg_postmaster_start_time() FROM (SELECT count(*) FROM ledger) l").Scan(&began)
	return began, err
}

// awaitRefusal waits until the server answers no read.
func (v *directReader) awaitRefusal() {
	v.t.Helper()
	harness.Await(v.t, "the old primary to refuse reads", func() bool { _, err := v.reads(); return err != nil })
}

// needFirewall skips the test if [netns.Network.Reject] lacks its program.
func needFirewall(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("iptables"); err != nil && os.Getenv("CI") != "true" {
		t.Skip("a firewall needs iptables: ", err)
	}
}

// A firewall makes the ports of running nodes look closed, on both of its sides. The old primary is
// stopped all the same, and its successor is not elected before its lease has ended.
func TestAPrimaryBehindARejectingFirewallIsStopped(t *testing.T) {
	tier.Nightly(t)
	needFirewall(t)
	for _, tt := range []struct {
		name, how string
		killed    bool // the primary has no companion
	}{
		{"resets", netns.ByReset, false},
		{"ICMP, without a companion", netns.ByICMP, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			d := startPartitionable(t, "--hard_stop_grace=1s")
			d.inject(func(n *netns.Network) error { return n.Reject(tt.how, d.primary.Name, d.leader.Name, d.standby.Name) })
			if tt.killed {
				pgtest.OK(t, d.primary.KillCompanion())
			}
			d.awaitSuccessor()
			wantNoWrites(t, d.primary, "ledger")
			d.directReader(clients, d.primary).awaitRefusal()
			d.heal()
			if tt.killed {
				pgtest.OK(t, d.primary.Start())
			}
			d.healed("primary behind a firewall, " + tt.name)
			d.audit()
			o, err := d.orders.History(pgtest.Context(t), 0)
			pgtest.OK(t, err)
			for _, change := range o.Transitions {
				if strings.Contains(change.Reason, "is dead") {
					t.Errorf("the lease of a running primary was ended early: %s", change.Reason)
				}
			}
		})
	}
}

// A primary is cut off, but clients on its machine can still read from it. After the failover its
// data is outdated, so the server is stopped soon. When the network is back, the server becomes a
// standby.
func TestAPrimaryThatIsCutOffStopsAnsweringReads(t *testing.T) {
	tier.Nightly(t)
	d := startPartitionable(t)
	v := d.directReader(d.primary.Name, d.primary)
	_, err := v.reads()
	pgtest.OK(t, err)
	d.inject(func(n *netns.Network) error { return n.Isolate(d.primary.Name) })
	d.awaitSuccessor()
	v.awaitRefusal()
	t.Logf("FIGURES the old primary refused reads %v after the cut", time.Since(d.cut).Round(time.Millisecond))
	d.heal()
	d.healed("primary and its readers cut off from all other hosts, async")
	_, err = v.reads()
	pgtest.OK(t, err)
	d.audit()
}

// Two of three companions have announced their stop, and their ports are closed. So no other node can have become
// the primary. The primary acknowledges no commits, but it still answers reads. When the companions
// are back, it is still the primary.
func TestAPrimaryWithoutAQuorumKeepsAnsweringReads(t *testing.T) {
	tier.Nightly(t)
	d := startPartitionable(t)
	v := d.directReader(clients, d.primary)
	began, err := v.reads()
	pgtest.OK(t, err)
	d.inject(func(*netns.Network) error { return errors.Join(d.leader.StopCompanion(), d.standby.StopCompanion()) })
	harness.Await(t, "commits to wait much longer than a lease", func() bool {
		_, last := d.k.ledger.AckSpan(d.timeline)
		return time.Since(last) > d.lease()+6*time.Second
	})
	if now, err := v.reads(); err != nil || !now.Equal(began) {
		t.Errorf("without a quorum: the server started at %v, want %v; error %v", now, began, err)
	}
	pgtest.OK(t, errors.Join(d.leader.Start(), d.standby.Start()))
	d.healed("two of three companions stopped, async")
	d.stays()
	if now, err := v.reads(); err != nil || !now.Equal(began) {
		t.Errorf("with a quorum again: the server started at %v, want %v; error %v", now, began, err)
	}
	d.audit()
}

// No node can reach another one. The primary cannot know that the others are cut off from each
// other too, so it is stopped. When the network is back, it is started as the primary again.
func TestAStoppedPrimaryIsStartedAgainIfNoOtherWasElected(t *testing.T) {
	tier.Nightly(t)
	d := startPartitionable(t)
	v := d.directReader(clients, d.primary)
	began, err := v.reads()
	pgtest.OK(t, err)
	d.inject(func(n *netns.Network) error {
		return errors.Join(n.Cut(d.primary.Name, d.leader.Name, d.standby.Name), n.Cut(d.leader.Name, d.standby.Name))
	})
	harness.Await(t, "the primary to be stopped", func() bool { _, err := v.reads(); return err != nil })
	t.Logf("FIGURES the primary is stopped %v after the cut", time.Since(d.cut).Round(time.Millisecond))
	d.heal()
	d.healed("all nodes cut off from each other, async")
	d.stays()
	if now, err := v.reads(); err != nil || !now.After(began) {
		t.Errorf("the server started at %v, want a start after %v; error %v", now, began, err)
	}
	d.audit()
}
