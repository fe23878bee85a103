package helios_test

import (
	"database/sql"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// playConnector is like stage.Play with two nodes, for a further connector. The test must close it.
func playConnector(t *testing.T, params string, f func(s *stage.Stage, c *helios.Connector)) {
	t.Helper()
	stage.Play(t, 2, params, func(s *stage.Stage) {
		s.DB.Close()
		c, err := helios.NewConnector(s.Config, helios.WithDialFunc(s.Dial), helios.WithLookupFunc(s.Lookup))
		if err != nil {
			s.Fatal(err)
		}
		f(s, c)
	})
}

func TestAConnectorOutlastsHandlesThatFoundNoServer(t *testing.T) {
	playConnector(t, "", func(s *stage.Stage, c *helios.Connector) {
		s.Node(1).Kill()
		s.Node(2).Kill()
		db := sql.OpenDB(c)
		s.WantError("Ping", db.Ping(), helios.ErrNoPrimary)
		db.Close()
		s.Node(1).Start()
		s.Pass(time.Second)

		db = sql.OpenDB(c)
		defer db.Close()
		cluster, err := helios.ClusterOf(db)
		if err != nil {
			s.Fatal(err)
		}
		db.SetMaxIdleConns(0)
		s.Exec(s.Context(), db, stage.Insert)
		s.Exec(s.Context(), db, stage.Insert)
		if got := cluster.Status().Nodes[0].Writes; got != 2 {
			s.Errorf("the cluster of the handle has %d writes, want 2", got)
		}
	})
}

func TestAHandleKeepsItsWritesWhenAnotherOneClosesTheirConnector(t *testing.T) {
	playConnector(t, "", func(s *stage.Stage, c *helios.Connector) {
		db := sql.OpenDB(c)
		defer db.Close()
		s.Node(2).StopReplay()
		s.Exec(s.Context(), db, stage.Insert)
		db.SetMaxIdleConns(0)
		sql.OpenDB(c).Close()
		stage.TakeOver(s)
		s.WantError("the first read", db.QueryRow(stage.Where).Scan(new(string)), helios.ErrWriteLost)
		s.Exec(s.Context(), db, stage.Insert)
	})
}

func TestAReopenedClusterKeepsItsTimelineAndSessions(t *testing.T) {
	playConnector(t, "failover_wait=1s", func(s *stage.Stage, c *helios.Connector) {
		db, user := sql.OpenDB(c), helios.WithSessionID(s.Context(), "user")
		s.Node(2).StopReplay()
		s.Exec(user, db, stage.Insert)
		s.Exec(s.Context(), db, stage.Insert)
		s.Pass(time.Second)
		stage.TakeOver(s)
		s.Pass(2 * time.Second)
		db.Close()
		s.Pass(time.Second)

		db = sql.OpenDB(c)
		s.WantError("the session's first read", db.QueryRowContext(user, stage.Where).Scan(new(string)), helios.ErrWriteLost)
		s.WantError("the handle's first read", db.QueryRow(stage.Where).Scan(new(string)), helios.ErrWriteLost)
		db.Close()
		s.Node(2).Kill()
		s.Node(1).Start()
		s.Pass(time.Second)

		db = sql.OpenDB(c)
		defer db.Close()
		_, err := db.Exec(stage.Insert)
		s.WantError("a write beside only the old primary", err, helios.ErrNoPrimary)
	})
}

func TestAHandleKeepsItsConnectionsWhenAnotherOneClosesTheirConnector(t *testing.T) {
	playConnector(t, "", func(s *stage.Stage, c *helios.Connector) {
		db := sql.OpenDB(c)
		defer db.Close()
		s.Exec(s.Context(), db, stage.Insert)
		sql.OpenDB(c).Close()
		s.Exec(s.Context(), db, stage.Insert)
		if got := c.Cluster().Status().Nodes[0].Writes; got != 2 {
			s.Errorf("the cluster has %d writes, want both", got)
		}
	})
}

// database/sql may call Connect just after Close. The stage checks that nothing is left.
func TestAConnectionThatRacesWithCloseLeavesNothing(t *testing.T) {
	playConnector(t, "", func(s *stage.Stage, c *helios.Connector) {
		c.Close()
		late, err := c.Connect(s.Context())
		if err != nil {
			s.Fatal(err)
		}
		s.Pass(time.Second)
		late.Close()
	})
}
