package engine_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// A stage is a *sql.DB on a cluster of scripted nodes, in the fake time of testing/synctest. Only
// round trips take time: 20 ms each, see trip.
type stage struct {
	*testing.T
	*pgfake.Cluster
	db      *sql.DB
	cluster *helios.Cluster
	config  *helios.Config
	hosts   []string // nodes that the DSN names; nil for all
}

const trip = 20 * time.Millisecond

// rare prevents probes during a test that counts statements or round trips.
const rare = "probe_interval=1h"

// play opens a cluster of n nodes and calls f. The first node is the primary. At the end the
// *sql.DB must leave no connection and no goroutine.
func play(t *testing.T, n int, params string, f func(s *stage), options ...helios.ClusterOption) {
	t.Helper()
	playOn(t, "15.18", n, params, f, options...)
}

// playOn is like play, but with nodes of the given PostgreSQL version. Version 13 does not report
// in_hot_standby and default_transaction_read_only to clients.
func playOn(t *testing.T, version string, n int, params string, f func(s *stage), options ...helios.ClusterOption) {
	t.Helper()
	playPrepared(t, version, n, params, func(*stage) {}, f, options...)
}

// playPrepared is like playOn, but calls prepare before it opens the *sql.DB.
func playPrepared(t *testing.T, version string, n int, params string, prepare, f func(s *stage), options ...helios.ClusterOption) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &stage{T: t, Cluster: pgfake.NewCluster(n)}
		s.Latency, s.Version = trip, version
		defer s.Cluster.Close()
		s.AnswerProbes()
		s.answerReads()
		prepare(s)
		s.open(params, options...)
		defer s.close()
		f(s)
	})
}

// open opens the *sql.DB and waits until it has probed the nodes.
func (s *stage) open(params string, options ...helios.ClusterOption) {
	s.Helper()
	hosts := s.hosts
	for _, node := range s.Nodes() {
		if s.hosts == nil {
			hosts = append(hosts, node.Name)
		}
	}
	cfg, err := helios.ParseDSN("helios://app:hush@" + strings.Join(hosts, ",") + "/shop?sslmode=disable&" + params)
	if err != nil {
		s.Fatal(err)
	}
	options = append([]helios.ClusterOption{
		helios.WithDialFunc(s.Dial), helios.WithLookupFunc(s.Lookup),
		helios.WithLogger(slog.New(slog.NewTextHandler(s.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))),
	}, options...)
	connector, err := helios.NewConnector(cfg, options...)
	if err != nil {
		s.Fatal(err)
	}
	s.config, s.cluster, s.db = cfg, connector.Cluster(), sql.OpenDB(connector)
	first, err := connector.Connect(s.Context())
	if err != nil {
		s.Fatal(err)
	}
	first.Close() // db.Close would leave the cluster open for it
	time.Sleep(5 * trip)
	synctest.Wait()
	s.ResetLog()
}

// close closes the *sql.DB and checks that no connection is left. synctest checks the goroutines.
func (s *stage) close() {
	s.Helper()
	if err := s.db.Close(); err != nil {
		s.Errorf("db.Close() = %v", err)
	}
	if s.db.Stats().OpenConnections > 0 { // the cluster stays open for a sql.Conn that the test has not closed
		s.cluster.Close()
	}
	time.Sleep(trip) // the end of a connection arrives with the same delay as data
	synctest.Wait()
	for _, node := range s.Nodes() {
		if open := node.Counters().Open; open != 0 && !node.Dark() {
			s.Errorf("%s has %d open connections after db.Close()", node.Name, open)
		}
	}
}

// pass waits for d, and then until all other goroutines are blocked.
func (s *stage) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// isProbe reports whether sql is the prober's query.
func isProbe(sql string) bool { return pgfake.IsProbe(sql) }

// visible is a query for the WAL position up to which a node shows data.
const visible = "SELECT lsn FROM seen"

// where is a query for the name of the node that answers it.
const where = "SELECT name FROM node"

// answerReads registers the answers to the two queries above, visible and where. It also answers
// the query that a reset sends after a function of unknown effect. The database has no dblink, and
// the user must not set up a replication origin.
func (s *stage) answerReads() {
	s.Handle("SELECT pg_catalog.setseed(*", pgfake.Row("", nil, "f"))
	s.HandleFunc(func(n *pgfake.Node, sql string) (pgfake.Reply, bool) {
		switch sql {
		case visible:
			return pgfake.Row(int64(n.Position().LSN)), true
		case where:
			return pgfake.Row(n.Name), true
		default:
			return pgfake.Reply{}, false
		}
	})
}

// queryer is a *sql.DB, a *sql.Conn or a *sql.Tx.
type queryer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// exec executes a statement that must not fail.
func (s *stage) exec(ctx context.Context, q queryer, text string, args ...any) {
	s.Helper()
	if _, err := q.ExecContext(ctx, text, args...); err != nil {
		s.Fatalf("Exec(%s) = %v", text, err)
	}
}

// node runs a read and returns the name of the node that answered.
func (s *stage) node(ctx context.Context, q queryer) string {
	s.Helper()
	return one[string](s, ctx, q, where)
}

// one returns the only value of a query that must not fail.
func one[V any](s *stage, ctx context.Context, q queryer, text string, args ...any) V {
	s.Helper()
	var v V
	if err := q.QueryRowContext(ctx, text, args...).Scan(&v); err != nil {
		s.Fatalf("QueryRow(%s) = %v", text, err)
	}
	return v
}

// session returns a sql.Conn. The test must close it.
func (s *stage) session() *sql.Conn {
	s.Helper()
	conn, err := s.db.Conn(s.Context())
	if err != nil {
		s.Fatalf("db.Conn() = %v", err)
	}
	return conn
}

// costs checks the number of round trips that f makes on all nodes. It also checks that f takes no
// longer than these round trips.
func (s *stage) costs(want int, what string, f func()) {
	s.Helper()
	before, begun := s.trips(), time.Now()
	f()
	took := time.Since(begun)
	synctest.Wait()
	if got := s.trips() - before; got != want || took != time.Duration(want)*trip {
		s.Errorf("%s: %d round trips in %v, want %d in %v; log:\n%s", what, got, took, want, time.Duration(want)*trip, s.told())
	}
}

// trips returns the number of round trips on all nodes.
func (s *stage) trips() int {
	n := 0
	for _, node := range s.Nodes() {
		n += node.Counters().RoundTrips
	}
	return n
}

// told returns the log without probes, as text for failure messages.
func (s *stage) told() string {
	var b strings.Builder
	for _, e := range s.Log() {
		if !isProbe(e.SQL) {
			b.WriteString(e.Node + ": " + e.SQL + " " + e.Error + "\n")
		}
	}
	return b.String()
}

// executed returns the nodes that executed a statement, in order.
func (s *stage) executed(text string) []string {
	var nodes []string
	for _, e := range s.Log() {
		if e.SQL == text && e.Error == "" {
			nodes = append(nodes, e.Node)
		}
	}
	return nodes
}

// wantExecuted checks which nodes executed a statement.
func (s *stage) wantExecuted(text string, nodes ...string) {
	s.Helper()
	if got := s.executed(text); !slices.Equal(got, nodes) {
		s.Errorf("%s was executed on %v, want %v; log:\n%s", text, got, nodes, s.told())
	}
}

// wantError checks an error with errors.Is.
func (s *stage) wantError(what string, err, want error) {
	s.Helper()
	if !errors.Is(err, want) {
		s.Errorf("%s = %v, want %v", what, err, want)
	}
}

// wantCode checks that err is an unwrapped error of PostgreSQL with the given SQLSTATE.
func (s *stage) wantCode(what string, err error, code string) {
	s.Helper()
	if pg, ok := err.(*pgconn.PgError); !ok || pg.Code != code { //nolint:errorlint // some libraries use a type assertion
		s.Errorf("%s = %v (%T), want an unwrapped *pgconn.PgError with SQLSTATE %s", what, err, err, code)
	}
}

// within checks how long f takes.
func (s *stage) within(want time.Duration, what string, f func()) {
	s.Helper()
	begun := time.Now()
	f()
	if took := time.Since(begun); took != want {
		s.Errorf("%s took %v, want %v", what, took, want)
	}
}

// Times of the packages below the engine that the stories depend on.
const (
	answerLimit, quietLimit                  = 5 * time.Second, 10 * time.Second                             // listen
	askInterval, settleAfter, longestPending = time.Millisecond, 2 * time.Millisecond, 10 * time.Millisecond // ledger
	holdOff, longestRest                     = 250 * time.Millisecond, 50 * time.Millisecond                 // nodes
	companionDelay, recent                   = 8 * time.Second, 25 * time.Millisecond                        // nodes
	longestStrongRest                        = time.Second                                                   // strong
	busyFrom                                 = 4                                                             // ledger
)

func (s *stage) engine() *engine.Cluster { return (*engine.Cluster)(s.cluster) }
func (s *stage) nodes() *nodes.Set       { return s.engine().Nodes() }
func (s *stage) ledger() *ledger.Ledger  { return s.engine().Ledger() }

func stateOf(s *helios.Session) *session.State { return (*session.State)(s) }

// tokenOf returns the token of the session in ctx.
func tokenOf(ctx context.Context) helios.Token {
	return helios.Token(engine.OptionsOf(ctx).Session.Token())
}

// justAsked makes c behave as if a write had just asked for its WAL position.
func justAsked(c *helios.Cluster) {
	(*engine.Cluster)(c).Ledger().WriteAsksPosition(new(session.State))
}
