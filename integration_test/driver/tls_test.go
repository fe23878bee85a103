package driver_test

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/driver/catalog"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology/watch"
)

// withoutTLS returns the application names of all network connections without TLS.
const withoutTLS = `SELECT coalesce(string_agg(application_name, ', '), '')
	FROM pg_stat_activity JOIN pg_stat_ssl USING (pid) WHERE client_port > 0 AND state <> 'starting' AND NOT ssl`

// driverNames returns the application names of the driver's connections, including those of probes.
// PostgreSQL 18 also shows backends that have not authenticated their client yet, so these are left
// out.
const driverNames = `SELECT array_agg(DISTINCT application_name ORDER BY application_name)
	FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name <> 'pgtest' AND state <> 'starting'`

// With a DSN that requires TLS, every connection of the driver to every node is encrypted, also
// through proxies and after a failover.
func TestEveryConnectionOfTheDriverIsEncrypted(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Proxied: true, TLS: true})
	db := open(t, c, "application_name=shop", "probe_interval=100ms")
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (n int)")
	encrypted := func(nodes []*pgtest.Node) {
		t.Helper()
		readers := startReaders(t, db, 4)
		for _, n := range nodes {
			harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
			harness.Value[int](t, helios.Node(ctx, n.Addr()), db, "SELECT 1")
			names := harness.ValueOf[[]string](t, ctx, n, driverNames)
			names = slices.DeleteFunc(names, func(name string) bool { return name == catalog.ApplicationName }) // not on every node
			if want := []string{watch.ApplicationName, "shop"}; !slices.Equal(names, want) {
				t.Errorf("%s has connections of %q, want %q", n.Name, names, want)
			}
			plain := harness.ValueOf[string](t, ctx, n, withoutTLS)
			if plain != "" {
				t.Errorf("%s has connections without TLS: %s", n.Name, plain)
			}
		}
		readers.succeeded(t, "reads")
	}
	awaitRoles(t, known, c.Primary(), 2)
	encrypted(c.Nodes)

	_, err := c.Failover(ctx)
	pgtest.OK(t, err)
	awaitRoles(t, known, c.Primary(), 1)
	encrypted(c.Nodes[1:])
}

// requestTLS is the request for TLS, which clients send unencrypted. requestCancel is the beginning
// of a cancel request without TLS (pqcomm.h).
var (
	requestTLS    = binary.BigEndian.AppendUint32([]byte{0, 0, 0, 8}, 80877103)
	requestCancel = binary.BigEndian.AppendUint32(nil, 80877102)
)

// Cancel requests use their own connections. They contain a key with which anybody could cancel the
// session's statements, so they must be encrypted too.
func TestCancelRequestsAreEncrypted(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, TLS: true})
	for params, since := range map[string]int{
		"probe_interval=1s":           13,
		"max_protocol_version=latest": 13, // PostgreSQL 18 then uses cancel keys of 256 bits
		"sslnegotiation=direct":       17,
	} {
		t.Run(params, func(t *testing.T) {
			if harness.Major < since {
				return // the server does not support this parameter
			}
			var recorder dialRecorder
			db, err := helios.Open(c.DSN("pool_max_conns=1", params), helios.WithDialFunc(recorder.dial))
			pgtest.OK(t, err)
			defer db.Close()
			cancelOften(t, c, db)
			begun := recorder.beginnings()
			if len(begun) < 7 { // a session, a probe and the cancel requests
				t.Errorf("%d connections were made, want at least 7", len(begun))
			}
			for _, sent := range begun {
				if params != "sslnegotiation=direct" {
					if !bytes.HasPrefix(sent, requestTLS) {
						t.Errorf("a connection began with % x, want a request for TLS", sent)
						continue
					}
					sent = sent[len(requestTLS):]
				}
				if !bytes.HasPrefix(sent, []byte{22, 3}) { // a TLS handshake record
					t.Errorf("a connection continued with % x, want TLS", sent)
				}
				if bytes.Contains(sent, requestCancel) {
					t.Errorf("a cancel request was sent without TLS: % x", sent)
				}
			}
		})
	}
}

// cancelOften executes statements whose deadline passes, and checks that they end on the server and
// that the connection stays. It returns the PID of the connection's backend.
func cancelOften(t *testing.T, c *pgtest.Cluster, db *sql.DB) int {
	t.Helper()
	ctx := helios.Primary(pgtest.Context(t))
	pid := harness.Value[int](t, ctx, db, "SELECT pg_backend_pid()")
	for range 5 {
		short, cancel := context.WithTimeout(ctx, 30*time.Millisecond)
		_, err := db.ExecContext(short, "SELECT pg_sleep(555)")
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a statement whose deadline passed = %v, want DeadlineExceeded", err)
		}
		pgtest.OK(t, c.Primary().Await(ctx, noSleepRuns))
		if got := harness.Value[int](t, ctx, db, "SELECT pg_backend_pid()"); got != pid {
			t.Fatalf("the next statement ran on backend %d, want %d as before", got, pid)
		}
	}
	return pid
}

// A dialRecorder dials connections and records the first bytes that each of them sends.
type dialRecorder struct {
	mu    sync.Mutex
	conns []*recordedConn // guarded by mu
}

// recordedConn is a connection whose first bytes to the server are recorded.
type recordedConn struct {
	net.Conn
	mu   sync.Mutex
	sent []byte // guarded by mu
}

// kept is the number of recorded bytes for each connection. It is more than the length of an
// unencrypted cancel request.
const kept = 64

func (l *dialRecorder) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	o := &recordedConn{Conn: conn}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns = append(l.conns, o)
	return o, nil
}

// beginnings returns the first bytes that each connection sent.
func (l *dialRecorder) beginnings() (all [][]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, o := range l.conns {
		o.mu.Lock()
		all = append(all, slices.Clone(o.sent))
		o.mu.Unlock()
	}
	return all
}

// Write implements net.Conn.
func (o *recordedConn) Write(b []byte) (int, error) {
	o.mu.Lock()
	o.sent = append(o.sent, b[:min(len(b), kept-len(o.sent))]...)
	o.mu.Unlock()
	return o.Conn.Write(b)
}
