package companion_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/netns"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// linuxFaults returns the faults that need /proc or network namespaces.
func linuxFaults() []campaignFault {
	return []campaignFault{
		{"refused-sessions", heliosSystem, "the primary refuses sessions", onCompanions((*campaign).refuseSessions)},
		{"packets-from", heliosSystem, "packets from the primary are lost", onPartitionable(dropping((*netns.Network).CutOneWay))},
		{"packets-to", heliosSystem, "packets to the primary are lost", onPartitionable(dropping(func(n *netns.Network, primary, other string) error {
			return n.CutOneWay(other, primary)
		}))},
		{"firewall", heliosSystem, "a firewall rejects the primary's packets", onPartitionable((*campaign).rejectPackets)},
	}
}

// refuseSessions makes the primary begin a crash recovery that does not end before the failover.
func (r *campaign) refuseSessions() {
	for attempt := 1; ; attempt++ {
		old := r.begin(true)
		conn := connectTo(r.t, old)
		resume, err := old.StallRecovery(r.limit(), int(conn.PgConn().PID()))
		conn.Close(context.Background())
		if errors.Is(err, companions.ErrRecovered) && attempt < 5 {
			r.inject(nil)
			_, err := r.awaitHealthy(r.limit())
			r.must(err)
			continue
		}
		r.inject(err)
		r.checkDiagnosis(old, "primary_down")
		r.must(r.awaitSuccessor(r.limit(), old))
		r.repaired = time.Now()
		r.must(resume())
		return
	}
}

// onPartitionable returns the function that runs a fault of the network. Clients reach all nodes.
func onPartitionable(round func(*campaign, *partitionable)) func(*testing.T, *campaignResult) {
	return func(t *testing.T, result *campaignResult) {
		r := newCampaign(t)
		d := startPartitionable(t, semisyncFlag)
		secret := filepath.Join(t.TempDir(), "token")
		pgtest.OK(t, os.WriteFile(secret, []byte(token), 0o600))
		r.wrap = func(cmd *exec.Cmd) {
			cmd.Env = append(cmd.Env, "HELIOS_TOKEN_FILE="+secret)
			d.net.Wrap(clients, cmd)
		}
		r.run(d.k, result, func(r *campaign) { round(r, d) })
	}
}

// dropping returns a round in which the function cut drops the packets between the primary and each
// other node in one direction.
func dropping(cut func(n *netns.Network, primary, other string) error) func(*campaign, *partitionable) {
	return func(r *campaign, d *partitionable) {
		failingOver(nodeFault{
			inject: func(primary *companions.Node) (err error) {
				for _, n := range d.c.Nodes {
					if n != primary {
						err = errors.Join(err, cut(d.net, primary.Name, n.Name))
					}
				}
				return err
			},
			repair: func(*companions.Node) error { return d.net.Heal() },
		})(r)
	}
}

// rejectPackets puts a firewall between the primary and the other nodes. It rejects with ICMP in one
// round, and with resets in the next. The old primary must stop answering reads.
func (r *campaign) rejectPackets(d *partitionable) {
	needFirewall(r.t)
	old := r.begin(true)
	other := r.standby(old)
	how := []string{netns.ByICMP, netns.ByReset}[r.round%2]
	r.inject(d.net.Reject(how, old.Name, other.Name, thirdOf(d.c, old, other).Name))
	r.must(r.awaitSuccessor(r.limit(), old))
	d.directReader(clients, old).awaitRefusal()
	r.repair(old, func(*companions.Node) error { return d.net.Heal() })
}
