package stage

import (
	"database/sql"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// A Stage is a *sql.DB on a cluster of scripted nodes, in the fake time of testing/synctest. Only
// round trips take time: 20 ms each, see [Trip].
type Stage struct {
	*testing.T
	*pgfake.Cluster
	DB     *sql.DB
	Driver *helios.Cluster
	Config *helios.Config
	Hosts  []string // nodes that the DSN names; nil for all
}

// Trip is the time of one round trip.
const Trip = 20 * time.Millisecond

// Rare prevents probes during a test that counts statements or round trips.
const Rare = "probe_interval=1h"

// Play opens a cluster of n nodes and calls f. The first node is the primary. At the end the
// *sql.DB must leave no connection and no goroutine.
func Play(t *testing.T, n int, params string, f func(s *Stage), options ...helios.ClusterOption) {
	t.Helper()
	PlayOn(t, "15.18", n, params, f, options...)
}

// PlayOn is like [Play], but with nodes of the given PostgreSQL version. Version 13 does not report
// in_hot_standby and default_transaction_read_only to clients.
func PlayOn(t *testing.T, version string, n int, params string, f func(s *Stage), options ...helios.ClusterOption) {
	t.Helper()
	PlayPrepared(t, version, n, params, func(*Stage) {}, f, options...)
}

// PlayPrepared is like [PlayOn], but calls prepare before it opens the *sql.DB.
func PlayPrepared(t *testing.T, version string, n int, params string, prepare, f func(s *Stage), options ...helios.ClusterOption) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &Stage{T: t, Cluster: pgfake.NewCluster(n)}
		s.Latency, s.Version = Trip, version
		defer s.Cluster.Close()
		s.AnswerProbes()
		s.AnswerReads()
		prepare(s)
		s.OpenDB(params, options...)
		defer s.CloseDB()
		f(s)
	})
}

// OpenDB opens the *sql.DB and waits until it has probed the nodes.
func (s *Stage) OpenDB(params string, options ...helios.ClusterOption) {
	s.Helper()
	hosts := s.Hosts
	for _, node := range s.Nodes() {
		if s.Hosts == nil {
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
	s.Config, s.Driver, s.DB = cfg, connector.Cluster(), sql.OpenDB(connector)
	first, err := connector.Connect(s.Context())
	if err != nil {
		s.Fatal(err)
	}
	first.Close() // db.Close would leave the cluster open for it
	time.Sleep(5 * Trip)
	synctest.Wait()
	s.ResetLog()
}

// CloseDB closes the *sql.DB and checks that no connection is left. synctest checks the goroutines.
func (s *Stage) CloseDB() {
	s.Helper()
	if err := s.DB.Close(); err != nil {
		s.Errorf("db.Close() = %v", err)
	}
	if s.DB.Stats().OpenConnections > 0 { // the cluster stays open for a sql.Conn that the test has not closed
		s.Driver.Close()
	}
	time.Sleep(Trip) // the end of a connection arrives with the same delay as data
	synctest.Wait()
	for _, node := range s.Nodes() {
		if open := node.Counters().Open; open != 0 && !node.Dark() {
			s.Errorf("%s has %d open connections after db.Close()", node.Name, open)
		}
	}
}

// Pass waits for d, and then until all other goroutines are blocked.
func (s *Stage) Pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// Later calls f after d in a goroutine. wait waits for the end of that goroutine.
func Later(d time.Duration, f func()) (wait func()) {
	var running sync.WaitGroup
	running.Go(func() {
		time.Sleep(d)
		f()
	})
	return running.Wait
}
