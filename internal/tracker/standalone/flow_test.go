package standalone

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/memnet"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

const firstLSN = wal.LSN(0x300_0000)

// A walsender is a server that streams zeros as WAL.
type walsender struct {
	replica atomic.Bool
	written atomic.Uint64 // bytes since firstLSN
	logins  atomic.Int64
	stop    func()
}

func startWalsender(t *testing.T, network *memnet.Net, addr string, replica bool) *walsender {
	t.Helper()
	w, l := new(walsender), network.Listen(addr)
	w.replica.Store(replica)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			context.AfterFunc(ctx, func() { conn.Close() })
			running.Go(func() { w.serve(ctx, conn) })
		}
	})
	w.stop = func() { l.Close(); cancel(); running.Wait() }
	t.Cleanup(w.stop)
	return w
}

func (w *walsender) end() wal.LSN { return firstLSN + wal.LSN(w.written.Load()) }

func (w *walsender) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	w.logins.Add(1)
	server := &replication.Server{
		Authenticate: func(replication.Startup) replication.Method { return replication.Trust },
		Parameters: func() map[string]string {
			return map[string]string{"server_version": "15.4", "in_hot_standby": map[bool]string{true: "on", false: "off"}[w.replica.Load()]}
		},
	}
	s, err := server.Accept(ctx, conn)
	answer := func(values ...string) error {
		var columns []replication.Column
		var row [][]byte
		for _, v := range values {
			columns, row = append(columns, replication.Column{Name: "value", OID: replication.TypeText}), append(row, []byte(v))
		}
		return s.Result("SHOW", columns, row)
	}
	for err == nil {
		var command replication.Command
		if command, err = s.ReadCommand(); err != nil {
			return
		}
		switch c := command.(type) {
		case replication.IdentifySystem:
			err = answer("7", "1", w.end().String(), "")
		case replication.Show:
			err = answer("16MB")
		case replication.StartReplication:
			w.stream(s, c.At)
			return
		default:
			return
		}
	}
}

// stream sends new WAL or a keepalive each second, until the connection ends.
func (w *walsender) stream(s *replication.Session, at wal.LSN) {
	var hearing sync.WaitGroup
	defer hearing.Wait()
	err := s.StartCopy()
	hearing.Go(func() {
		for _, err := s.ReadCopy(); err == nil; _, err = s.ReadCopy() {
			continue
		}
	})
	for ; err == nil; time.Sleep(time.Second) {
		end := w.end()
		if at == end {
			err = s.Write(replication.AppendKeepalive(nil, end, time.Now(), false))
			continue
		}
		err = s.Write(replication.AppendDataHeader(nil, at, end, time.Now(), int(end-at)), make([]byte, end-at))
		at = end
	}
}

// startTracker runs a tracker of db1 and db2. The result returns the status code of its /health.
func startTracker(t *testing.T, network *memnet.Net) (health func() int) {
	t.Helper()
	cfg := Config{Log: slog.New(slog.DiscardHandler)}
	for _, host := range []string{"db1", "db2"} {
		c, err := pgconn.ParseConfig("user=repl port=5432 sslmode=disable host=" + host)
		must.OK(t, err)
		c.DialFunc, c.LookupFunc = network.DialContext, func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
		cfg.Source = append(cfg.Source, c)
	}
	l := network.Listen("tracker:7102")
	var running sync.WaitGroup
	running.Go(func() { Run(t.Context(), cfg, l) })
	t.Cleanup(running.Wait)
	client := &http.Client{Transport: &http.Transport{DialContext: network.DialContext, DisableKeepAlives: true}}
	return func() int {
		answer, err := client.Get("http://tracker:7102/health")
		must.OK(t, err)
		defer answer.Body.Close()
		return answer.StatusCode
	}
}

func TestHealthFailsWithoutAPrimary(t *testing.T) {
	tier.Quick(t)
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		primary, replica := startWalsender(t, network, "db1:5432", false), startWalsender(t, network, "db2:5432", true)
		health := startTracker(t, network)
		want := func(after time.Duration, status int, when string) {
			t.Helper()
			time.Sleep(after)
			if got := health(); got != status {
				t.Fatalf("GET /health %s = %d, want %d", when, got, status)
			}
		}
		want(time.Minute, http.StatusOK, "with an idle primary")
		if n := primary.logins.Load(); n > 2 {
			t.Errorf("the tracker has logged in %d times at an idle primary, want at most 2", n)
		}
		primary.stop()
		want(12*time.Second, http.StatusServiceUnavailable, "with only a replica")
		for range 20 {
			replica.written.Add(8)
			want(3*time.Second, http.StatusOK, "while the replica sends WAL")
		}
		want(12*time.Second, http.StatusServiceUnavailable, "after the replica's last WAL")
		replica.replica.Store(false)
		want(2*time.Second, http.StatusOK, "after the replica's promotion")
	})
}
