package companion_test

import (
	"context"
	"fmt"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/integration_test/internal/histcheck"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/netns"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/topology"
)

const (
	// clients is the host of the clients.
	clients = "client"
	// token authorizes the clients to administer the cluster.
	token = "a-secret-of-this-test"
	// lateness is the delay that a busy machine may add to any deadline.
	lateness = 750 * time.Millisecond
)

// partitionable is a cluster with each node on its own host and the clients on another one. Each
// host can be cut off from the others.
type partitionable struct {
	t   *testing.T
	net *netns.Network
	c   *companions.Cluster
	k   *ledgerWriters

	orders   *client.Client
	semisync bool

	primary, leader, standby *companions.Node // roles before the fault; leader is the standby whose companion leads
	epoch                    uint64           // epoch and timeline before the fault
	timeline                 uint64

	injected   atomic.Bool
	began, cut time.Time // when the injection of the fault began and ended
}

// startPartitionable starts a cluster and writers.
func startPartitionable(t *testing.T, flags ...string) *partitionable {
	t.Helper()
	return startPartitionableWith(t, func(*companions.Node) {}, flags...)
}

// startPartitionableWith is like startPartitionable, but applies a change to each node before it
// starts.
func startPartitionableWith(t *testing.T, change func(n *companions.Node), flags ...string) *partitionable {
	t.Helper()
	if err := netns.Available(); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal("CI needs network namespaces for network partitions: ", err)
		}
		t.Skip("no network namespaces for network partitions: ", err)
	}
	network, err := netns.New("n1", "n2", "n3", clients)
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, network.Close()) })
	d := &partitionable{t: t, net: network, semisync: slices.Contains(flags, semisyncFlag)}
	secret := filepath.Join(t.TempDir(), "token")
	pgtest.OK(t, os.WriteFile(secret, []byte(token), 0o600))
	d.c = startCompanions(t, companions.Options{
		Nodes: 3, Flags: append([]string{"--insecure", "--token_file=" + secret}, flags...), Trust: netns.Subnet, Dial: network.Dial(clients),
		Place: func(n *companions.Node) error {
			change(n)
			return moveToHost(network, n.Name, n)
		},
	})
	d.orders = d.operator()
	d.k = startLedgerWriters(t, d.c, writerCount)
	d.roles()
	return d
}

// moveToHost moves a node to a host. The node keeps its own ports: Unix
// sockets are named after ports, and the hosts share one file system.
func moveToHost(network *netns.Network, host string, n *companions.Node) error {
	for _, addr := range []*string{&n.Companion, &n.Postgres} {
		_, port, err := net.SplitHostPort(*addr)
		if err != nil {
			return err
		}
		*addr = net.JoinHostPort(network.Addr(host), port)
	}
	n.Wrap(func(cmd *exec.Cmd) { network.Wrap(host, cmd) })
	return nil
}

// roles waits until the leading companion is beside a standby. With semisync it also waits until
// either standby can confirm a commit. Then it sets the fields primary, leader and standby.
func (d *partitionable) roles() {
	d.t.Helper()
	healthy := companions.Healthy(3)
	harness.Await(d.t, "the leading companion to be beside a standby", func() bool {
		b := awaitBulletin(d.t, d.c, "all standbys stream", healthy)
		d.primary, d.leader = d.c.Node(b.Primary), d.c.Node(b.Companion)
		d.epoch, d.timeline = b.Epoch, uint64(b.Timeline)
		d.standby = thirdOf(d.c, d.primary, d.leader)
		return b.Primary != b.Companion && (!d.semisync || d.count(d.leader, d.standby))
	})
	d.k.await(20)
}

// operator returns a client on the clients' host that may administer the cluster.
func (d *partitionable) operator() *client.Client {
	d.t.Helper()
	orders, err := client.New(companionAddrs(d.c.Nodes), client.Options{Dial: d.c.Dial, Token: token, TLS: d.c.Nodes[0].TLS()})
	pgtest.OK(d.t, err)
	d.t.Cleanup(orders.Close)
	return orders
}

// syncSet returns the standbys that commits wait for, according to the companions' log.
func (d *partitionable) syncSet() failover.SyncSet {
	d.t.Helper()
	overview, err := d.orders.Cluster(pgtest.Context(d.t))
	pgtest.OK(d.t, err)
	return overview.SyncSet
}

// count reports whether a commit needs only one confirmation, which may come from any of these
// nodes. Nodes with --nosync are skipped, since no commit waits for them.
func (d *partitionable) count(nodes ...*companions.Node) bool {
	set := d.syncSet()
	for _, n := range nodes {
		if !slices.Contains(n.Flags, noSync) && !slices.Contains(set.Members, n.Name) {
			return false
		}
	}
	return set.K == 1
}

// inject causes the fault and records when.
func (d *partitionable) inject(fault func(network *netns.Network) error) {
	d.t.Helper()
	d.injected.Store(true)
	d.began = time.Now()
	pgtest.OK(d.t, fault(d.net))
	d.cut = time.Now()
}

func (d *partitionable) heal() {
	d.t.Helper()
	pgtest.OK(d.t, d.net.Heal())
}

// cutOnce cuts the network. It checks that the primary is replaced, or that it stays if replaced is
// false. On a busy machine, the companions may elect another leader before the cut, so that the cut
// affects the wrong nodes. If the result is wrong and the leader has changed, cutOnce repeats the
// cut. It makes at most three cuts.
func (d *partitionable) cutOnce(name string, cut func(*netns.Network) error, replaced bool) {
	d.t.Helper()
	for range 3 {
		d.roles()
		d.inject(cut)
		if replaced {
			harness.Await(d.t, "the primary to be replaced, or the companions to elect another leader", func() bool { return d.primaryReplaced() || d.leaderChanged() })
		} else {
			d.awaitCommitsFor(d.lease() + lateness)
		}
		moved := d.leaderChanged()
		d.heal()
		d.healed("cut " + name + ", semisync")
		if d.primaryReplaced() == replaced || !moved {
			break
		}
	}
	if d.primaryReplaced() != replaced {
		d.t.Errorf("cut %s: primary replaced = %v, want %v", name, !replaced, replaced)
	}
	if d.primaryReplaced() {
		d.silentAfterLease()
	}
}

// primaryReplaced reports whether a newer primary has acknowledged writes since the fault.
func (d *partitionable) primaryReplaced() bool {
	first, _ := d.k.ledger.AckSpan(d.timeline + 1)
	return !first.IsZero()
}

// leaderChanged reports whether another companion leads than before the fault. It returns false if
// the same companion was elected again.
func (d *partitionable) leaderChanged() bool {
	d.t.Helper()
	b := awaitBulletin(d.t, d.c, "there is a leader", func(*topology.Bulletin) bool { return true })
	return b.Companion != d.leader.Name
}

// order orders a switchover to a node. It repeats a refused order until the fault is injected. The
// channel receives the last result.
func (d *partitionable) order(to *companions.Node) <-chan error {
	answered := make(chan error, 1)
	d.injected.Store(false)
	go func() {
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for {
			_, err := d.orders.Switchover(d.t.Context(), to.Name)
			if err == nil || d.t.Context().Err() != nil || d.injected.Load() {
				answered <- err
				return
			}
			<-tick.C
		}
	}()
	return answered
}

// awaitSuccessor returns when a newer primary has acknowledged writes.
func (d *partitionable) awaitSuccessor() {
	d.t.Helper()
	harness.Await(d.t, "another primary to acknowledge writes", d.primaryReplaced)
	d.k.await(20)
}

// lease is how long a primary may acknowledge commits without contact to the leader.
func (d *partitionable) lease() time.Duration { return failover.DefaultSettings().Lease }

// A pin is a client that stays connected to one server, even after a failover. It writes
// continuously and waits for every answer.
type pin struct {
	d       *partitionable
	stop    context.CancelFunc
	running sync.WaitGroup
}

// pin connects a client to the primary. Its results go to the same ledger as those of the other
// writers.
func (d *partitionable) pin() *pin {
	d.t.Helper()
	conn := connectTo(d.t, d.primary)
	ctx, stop := context.WithCancel(context.Background())
	p := &pin{d: d, stop: stop}
	p.running.Go(func() {
		defer conn.Close(ctx)
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for p.write(ctx, conn) == nil {
			<-tick.C
		}
	})
	d.t.Cleanup(p.leave)
	return p
}

func (p *pin) write(ctx context.Context, conn *pgx.Conn) error {
	id := p.d.k.ledger.Begin()
	var timeline uint64
	if err := conn.QueryRow(ctx, insertRowSQL, id).Scan(&timeline); err != nil {
		p.d.k.ledger.End(id, histcheck.Unknown, 0)
		return err
	}
	p.d.k.ledger.End(id, histcheck.Acknowledged, timeline)
	return nil
}

func (p *pin) leave() {
	p.stop()
	p.running.Wait()
}

// healed() waits until the cluster is healthy again, and logs the effects of the fault.
func (d *partitionable) healed(what string) {
	d.t.Helper()
	from := time.Now()
	b := awaitBulletin(d.t, d.c, "the cluster is healthy again", companions.Healthy(3))
	back := time.Since(from)
	d.k.await(20)
	_, last := d.k.ledger.AckSpan(d.timeline)
	late := "is unchanged"
	if uint64(b.Timeline) != d.timeline {
		late = fmt.Sprintf("acknowledged its last write %v after the cut", last.Sub(d.cut).Round(time.Millisecond))
	}
	d.t.Logf("FIGURES %s: write gap %v, the old primary %s, %d new epochs, healthy %v after the network healed",
		what, d.k.ledger.Gap(d.began).Round(time.Millisecond), late, b.Epoch-d.epoch, back.Round(time.Millisecond))
}

// audit compares the results of the clients with the rows of the nodes. In async mode, the cluster
// may lose rows that the old primary acknowledged right before the cut or while it was cut off.
func (d *partitionable) audit() {
	d.t.Helper()
	allowed := math.MaxInt
	if d.semisync {
		allowed = 0
	}
	for _, id := range d.k.audit(allowed).Lost {
		d.mayBeLost(id)
	}
}

// mayBeLost fails the test unless the old primary acknowledged the lost row right before the cut,
// or between the cut and the end of its lease.
func (d *partitionable) mayBeLost(id int64) {
	d.t.Helper()
	at, timeline := d.k.ledger.Answer(id)
	if timeline != d.timeline || at.Before(d.began.Add(-onItsWay)) || at.After(d.cut.Add(d.lease()+lateness)) {
		d.t.Errorf("row %d of timeline %d is lost, acknowledged %v after the cut; only rows of timeline %d may be lost, from %v before the cut to %v after it",
			id, timeline, at.Sub(d.cut), d.timeline, onItsWay, d.lease())
	}
}

// silentAfterLease fails the test if the old primary acknowledged a write after its lease had
// ended, or after its successor had acknowledged one.
func (d *partitionable) silentAfterLease() {
	d.t.Helper()
	_, last := d.k.ledger.AckSpan(d.timeline)
	first, _ := d.k.ledger.AckSpan(d.timeline + 1)
	if late := last.Sub(d.cut); late > d.lease()+lateness {
		d.t.Errorf("the old primary acknowledged a write %v after the cut, but its lease is only %v", late, d.lease())
	}
	if !last.Before(first) {
		d.t.Errorf("the old primary acknowledged a write %v after the new one's first", last.Sub(first))
	}
}

// stays() fails the test if the primary was replaced after the fault.
func (d *partitionable) stays() {
	d.t.Helper()
	b := awaitBulletin(d.t, d.c, "there is a primary", companions.NewPrimary(""))
	if b.Primary != d.primary.Name || b.Epoch != d.epoch {
		d.t.Errorf("%s is the primary in epoch %d, want still %s in epoch %d", b.Primary, b.Epoch, d.primary.Name, d.epoch)
	}
}

// awaitCommitsFor returns when a commit was acknowledged at least this long after the fault.
func (d *partitionable) awaitCommitsFor(long time.Duration) {
	d.t.Helper()
	harness.Await(d.t, "commits to be acknowledged after the fault", func() bool {
		_, last := d.k.ledger.AckSpan(d.timeline)
		_, later := d.k.ledger.AckSpan(d.timeline + 1)
		return max(last.Sub(d.cut), later.Sub(d.cut)) > long
	})
}
