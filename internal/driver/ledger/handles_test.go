package ledger_test

import (
	"context"
	"database/sql"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// wantRead checks which node answers a read. what names the read in the failure.
func wantRead(ctx context.Context, s *stage.Stage, q stage.Queryer, what, node string) {
	s.Helper()
	if got := s.ReadNode(ctx, q); got != node {
		s.Errorf("%s went to %s, want %s", what, got, node)
	}
}

// A program may write with one library and read with another, each with its own *sql.DB.
func TestReadsSeeWritesThroughAnotherHandle(t *testing.T) {
	for name, tt := range map[string]struct {
		params string
		write  func(s *stage.Stage, db *sql.DB)
	}{
		"a write": {"", func(s *stage.Stage, db *sql.DB) { s.Exec(s.Context(), db, stage.Insert) }},
		"a write directly after another": {"", func(s *stage.Stage, db *sql.DB) {
			s.Exec(s.Context(), db, stage.Insert)
			s.ReadNode(s.Context(), s.DB) // s.db must learn of the second write too
			s.Exec(s.Context(), db, stage.Insert)
		}},
		"a write whose position is not asked for": {"lsn=lazy", func(s *stage.Stage, db *sql.DB) { s.Exec(s.Context(), db, stage.Insert) }},
		"a write with lsn=off":                    {"lsn=off&consistency=eventual", func(s *stage.Stage, db *sql.DB) { s.Exec(s.Context(), db, stage.Insert) }},
		"a write of unknown outcome": {"", func(s *stage.Stage, db *sql.DB) {
			s.Node(1).Inject(stage.Insert, 1, pgfake.Fault{Then: pgfake.Cut})
			_, err := db.Exec(stage.Insert)
			s.WantError("the write", err, helios.ErrOutcomeUnknown)
		}},
		"a write in a session": {"", func(s *stage.Stage, db *sql.DB) {
			s.Exec(helios.WithSession(s.Context(), helios.NewSession()), db, stage.Insert)
		}},
		"a transaction": {"", func(s *stage.Stage, db *sql.DB) {
			tx, err := db.Begin()
			if err != nil {
				s.Fatal(err)
			}
			s.Exec(s.Context(), tx, stage.Insert)
			if err := tx.Commit(); err != nil {
				s.Error(err)
			}
		}},
		"a write before the end of the handle": {"", func(s *stage.Stage, db *sql.DB) {
			s.Exec(s.Context(), db, stage.Insert)
			if err := db.Close(); err != nil {
				s.Error(err)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, tt.params, func(s *stage.Stage) {
				other := s.DB
				defer other.Close()
				s.OpenDB("")
				s.ReadNode(s.Context(), s.DB) // asks the primary for the position of earlier writes
				s.Node(2).StopReplay()
				wantRead(s.Context(), s, s.DB, "before the write, a read", "n2")
				tt.write(s, other)
				wantRead(s.Context(), s, s.DB, "after the write, a read", "n1")
				s.Node(2).FollowImmediately()
				s.Pass(2 * time.Second)
				s.ReadNode(s.Context(), s.DB) // may ask the primary for the position
				wantRead(s.Context(), s, s.DB, "after n2 has caught up, a read", "n2")
			})
		})
	}
}

func TestEverySessionSeesTablesCreatedThroughAnotherHandle(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		other := s.DB
		defer other.Close()
		s.OpenDB("")
		s.Node(2).StopReplay()
		s.Exec(s.Context(), other, "CREATE TABLE t ()")
		if got := s.ReadNode(helios.WithSession(s.Context(), helios.NewSession()), s.DB); got != "n1" {
			s.Errorf("a read in a new session went to %s, want n1", got)
		}
	})
}

// The application may look for the write without the session before it repeats the write.
func TestReadsSeeWritesOfUnknownOutcomeInASession(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		other := s.DB
		defer other.Close()
		s.OpenDB("")
		s.ReadNode(s.Context(), s.DB)
		s.Node(2).StopReplay()
		s.Node(1).Inject(stage.Insert, 1, pgfake.Fault{Then: pgfake.Cut})
		_, err := s.DB.ExecContext(helios.WithSession(s.Context(), helios.NewSession()), stage.Insert)
		s.WantError("the write", err, helios.ErrOutcomeUnknown)
		for name, db := range map[string]*sql.DB{"the same handle": s.DB, "another handle": other} {
			if got := s.ReadNode(s.Context(), db); got != "n1" {
				s.Errorf("a read through %s went to %s, want n1", name, got)
			}
		}
	})
}

func TestReadsSeeWritesThroughThePrimaryPoolOfAnotherHandle(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		other := s.Driver
		defer s.DB.Close()
		s.OpenDB("")
		s.ReadNode(s.Context(), s.DB)
		s.Node(2).StopReplay()
		c := (*engine.Cluster)(other)
		c.Ledger().WroteOutside(c.Nodes().Routes().Primary, c.Ledger().Shared())
		wantRead(s.Context(), s, s.DB, "a read", "n1")
	})
}

// The replica that is promoted has the write, and the other one has not.
func TestReadsSeeWritesThroughAnotherHandleDuringAFailover(t *testing.T) {
	stage.Play(t, 3, "lsn=lazy", func(s *stage.Stage) {
		other := s.DB
		defer other.Close()
		s.OpenDB("")
		s.ReadNode(s.Context(), s.DB)
		s.Node(3).StopReplay()
		s.Exec(s.Context(), other, stage.Insert)
		s.Node(1).Kill()
		time.AfterFunc(3*time.Second, func() { s.Promote(s.Node(2)) })
		s.Pass(2 * time.Second)
		wantRead(s.Context(), s, s.DB, "a read", "n2")
	})
}

// Without a primary, reads need not wait for the position of a write that another handle has learned.
func TestReadsThroughAnotherHandleWorkWithoutAPrimary(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		other, writer := s.DB, s.Driver
		defer other.Close()
		s.OpenDB("")
		s.ReadNode(s.Context(), s.DB)
		s.Node(3).StopReplay()
		stage.JustAsked(writer)
		s.Exec(s.Context(), other, stage.Insert) // does not ask for its position
		s.Pass(time.Second)                      // but the handle asks soon
		s.Node(1).Kill()
		s.Pass(10 * time.Second)
		if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
			s.Errorf("a read went to %s, want n2, which has the write", got)
		}
	})
}

func TestWritesToAnotherDatabaseDoNotMatter(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		other := s.DB
		defer other.Close()
		s.OpenDB("database=books")
		s.Node(2).StopReplay()
		s.Exec(s.Context(), other, stage.Insert)
		wantRead(s.Context(), s, s.DB, "a read", "n2")
	})
}

func TestOnlyTheHandleThatHasWrittenReportsTheLoss(t *testing.T) {
	for _, params := range []string{"", "lsn=lazy"} {
		stage.Play(t, 2, params, func(s *stage.Stage) {
			other := s.DB
			defer other.Close()
			s.Node(2).StopReplay()
			s.CommitElsewhere()
			s.OpenDB("")
			s.ReadNode(s.Context(), s.DB) // asks the primary for the position of earlier writes
			s.Exec(s.Context(), other, stage.Insert)
			s.ReadNode(s.Context(), s.DB)
			s.ReadNode(s.Context(), other)
			s.Node(1).Kill()
			s.Promote(s.Node(2))
			s.Pass(10 * time.Second)
			s.ReadNode(s.Context(), s.DB)
			s.WantError("the first read through the handle that has written", other.QueryRow(stage.Where).Scan(new(string)), helios.ErrWriteLost)
		})
	}
}

// A copy of the servers, for example for tests, has the same system identifier.
func TestWritesToACopyOfTheServersDoNotMatter(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		clone := &stage.Stage{T: s.T, Cluster: pgfake.NewCluster(2), Hosts: []string{"copy1", "copy2"}}
		clone.SystemID = s.SystemID
		defer clone.Cluster.Close()
		clone.AnswerProbes()
		clone.OpenDB("", helios.WithDialFunc(func(ctx context.Context, network, address string) (net.Conn, error) {
			return clone.Dial(ctx, network, strings.Replace(address, "copy", "n", 1))
		}), helios.WithLookupFunc(clone.Lookup))
		defer clone.CloseDB()
		s.Node(2).StopReplay()
		clone.Exec(s.Context(), clone.DB, stage.Insert)
		wantRead(s.Context(), s, s.DB, "a read", "n2")
	})
}

// While a new node has not answered yet, the view of a handle is not complete.
func TestReadsSeeWritesThroughAnotherHandleWhileANodeIsAdded(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		other := s.DB
		defer other.Close()
		s.Hosts = []string{"n1", "n2"}
		s.OpenDB("")
		s.ReadNode(s.Context(), s.DB)
		s.Pass(time.Minute) // later, reads do not wait for a complete view
		s.Node(2).StopReplay()
		s.Node(3).BlackHole()
		if err := s.Driver.AddReplica(s.Context(), "n3"); err != nil {
			s.Fatal(err)
		}
		wantRead(s.Context(), s, s.DB, "before the write, a read", "n2")
		s.Exec(s.Context(), other, stage.Insert)
		wantRead(s.Context(), s, s.DB, "a read", "n1")
	})
}
