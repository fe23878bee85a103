package agent

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

// A slowConn reads at most 4 MB a second while slow is set.
type slowConn struct {
	net.Conn
	slow *atomic.Bool
}

func (c slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), 64<<10)])
	if c.slow.Load() {
		wait.For(context.Background(), time.Duration(n)*time.Second/(4<<20)) // the speed of the link
	}
	return n, err
}

// With archive_mode = on, almost a segment of padding precedes the last record of a stopped primary.
// The standby's position does not change while it arrives.
func TestAPromotionWaitsForThePaddingOfTheLastSegment(t *testing.T) {
	tier.Nightly(t)
	m := newCluster(t)
	n1 := m.add("n1", func(c *Config) {
		c.Settings = map[string]string{"archive_mode": "on", "archive_command": "true"}
	})
	var slow atomic.Bool
	n2 := m.add("n2", func(c *Config) {
		c.PeerConn = func(m failover.Member, relay bool) (*pgconn.Config, error) {
			cfg, err := peerConn(m, relay)
			if err != nil {
				return nil, err
			}
			cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				return slowConn{conn, &slow}, nil
			}
			return cfg, nil
		}
	})
	m.found(async)
	n1.exec("CREATE TABLE t (i int)")
	await(t, "n2 has the table", func() bool { return n2.count("t") == 0 })
	slow.Store(true)
	epoch := m.fence()
	stopped := m.stopPrimary(n1, epoch)
	if at := m.seal(n2, epoch).Position; at.LSN >= stopped.Position.LSN {
		t.Skipf("n2 is at %s already: the stop took longer than the transfer", at)
	}
	m.elect(n2, async)
	done := n2.Promote(pgtest.Context(t), failover.Promote{Epoch: epoch, Until: stopped.Position, Fetch: []failover.Member{n1.member}, Ruler: "n1", Timeline: 1})
	if done.Err != "" || done.SwitchLSN != stopped.Position.LSN {
		t.Errorf("Promote() = %+v, want a timeline that begins at %s", done, stopped.Position.LSN)
	}
}
