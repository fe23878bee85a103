package nodes

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/topology"
)

// newSet returns a set of n nodes that is not started.
func newSet(t testing.TB, n int, cfg Config) *Set {
	cfg.Log = slog.New(slog.DiscardHandler)
	for i := range n {
		cfg.Addresses = append(cfg.Addresses, Address{Name: fmt.Sprintf("n%d:5432", i+1), Weight: 1, Config: new(pgx.ConnConfig)})
	}
	s := New(cfg)
	s.Observe(publisher{})
	t.Cleanup(func() { s.Close() })
	return s
}

// A publisher is an Observer that does nothing else.
type publisher struct{}

func (publisher) Started()                                   {}
func (publisher) FirstView(_ *topology.View, publish func()) { publish() }

// helios.Cluster.Status reads the view of the routes. So no node gets statements while Status reports it as down.
func TestTheViewOfTheRoutesAgreesWithTheirNodes(t *testing.T) {
	s := newSet(t, 2, Config{})
	hear(s, crowd(s, 1)...)
	check := func(want topology.State, replicas int) {
		t.Helper()
		if r := s.Routes(); r.View.Nodes[1].State != want || len(r.Replicas) != replicas {
			t.Errorf("the node is %s, and there are %d replicas; want %s and %d", r.View.Nodes[1].State, len(r.Replicas), want, replicas)
		}
	}
	s.mu.Lock() // delays the change of the routes
	var changed sync.WaitGroup
	changed.Go(func() { s.board.Doubt("n2:5432", errors.New("lost")) })
	for s.Latest().Nodes[1].State == topology.StateUp {
		runtime.Gosched()
	}
	check(topology.StateUp, 2)
	s.mu.Unlock()
	changed.Wait()
	check(topology.StateDown, 1)
}

// A known server may have been added again under another name. This second entry is removed as soon as
// the driver recognizes the server.
func TestSecondNameOfANodeIsRemoved(t *testing.T) {
	const second = "10.0.0.1:5432"
	s := newSet(t, 1, Config{
		Companions: Companions{TLS: map[string][]*tls.Config{"n1:7101": nil}, Members: true},
		Parse: func(text string, _ bool) (Address, error) {
			return Address{Name: text, Weight: 1, Config: new(pgx.ConnConfig)}, nil
		},
	})
	answer := crowd(s, 1)[0]
	hear(s, answer)
	member := topology.Reported{Name: "member1", Addr: second, State: "up", StartedAt: answer.StartedAt}
	s.companions.admit(&member)
	answer.Node = second
	hear(s, answer)
	if got := len(s.All()); got != 2 {
		t.Fatalf("%d nodes with a second name, want 2", got)
	}
	s.companions.announced(&topology.Bulletin{Term: 1, Seq: 1, SystemID: answer.SystemID, Nodes: []topology.Reported{member}}, time.Now())
	if all := s.All(); len(all) != 1 || all[0].Name() == second {
		t.Errorf("%d nodes after the next bulletin, want only that of the DSN", len(all))
	}
}

// The statement_timeout of the application must not make a healthy node look unavailable.
func TestProbesIgnoreTheStatementTimeoutOfTheApplication(t *testing.T) {
	servers := pgfake.NewCluster(1)
	defer servers.Close()
	config, err := pgx.ParseConfig("postgres://app@n1/shop?sslmode=disable&statement_timeout=5")
	must.OK(t, err)
	config.DialFunc, config.LookupFunc = servers.Dial, servers.Lookup
	connect, err := newSet(t, 0, Config{Addresses: []Address{{Name: "n1:5432", Config: config}}}).prepareProbe(t.Context(), "n1:5432")
	must.OK(t, err)
	conn, err := connect(t.Context())
	must.OK(t, err)
	defer conn.Close(t.Context())
	results, err := conn.Exec(t.Context(), "SHOW statement_timeout").ReadAll()
	must.OK(t, err)
	if probe, own := string(results[0].Rows[0][0]), config.RuntimeParams["statement_timeout"]; probe != "0" || own != "5" {
		t.Errorf("statement_timeout is %s for a probe and %s for the application, want 0 and 5", probe, own)
	}
}

func TestTrafficIncludesAllShards(t *testing.T) {
	var c nodeCounts
	for range shards + 3 {
		traffic := c.nextTraffic()
		traffic.Sent.Add(1)
		traffic.Received.Add(2)
	}
	if got, want := c.sum(), (Counts{BytesSent: shards + 3, BytesReceived: 2 * (shards + 3)}); got != want {
		t.Errorf("sum() = %+v, want %+v", got, want)
	}
}

func TestTokenIsOneWord(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	c := &companions{cfg: Companions{TokenFile: file}}
	if _, err := c.cfg.token(); err == nil {
		t.Error("token() returned no error for a missing file")
	}
	for text, want := range map[string]string{"a.b-c\n": "a.b-c", "": "", "a b": "", "a\r\nX-Admin: yes": "", "ä": ""} {
		must.OK(t, os.WriteFile(file, []byte(text), 0o600))
		got, err := c.cfg.token()
		if got != want || (err == nil) != (want != "") {
			t.Errorf("token() with %q in the file = %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestIsAnswer(t *testing.T) {
	for _, tt := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{syscall.ECONNREFUSED, true},
		{syscall.EHOSTUNREACH, true},
		{&net.DNSError{Err: "no such host", Name: "h", IsNotFound: true}, true},
		{&net.DNSError{Err: "server misbehaving", Name: "h", IsTemporary: true}, false},
		{context.DeadlineExceeded, false},
		{context.Canceled, false},
		{errors.New("server refused TLS connection"), true},
	} {
		if got := isAnswer(tt.err); got != tt.want {
			t.Errorf("isAnswer(%v) = %t, want %t", tt.err, got, tt.want)
		}
	}
}
