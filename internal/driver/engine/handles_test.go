package engine_test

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
)

// A program may write with one library and read with another, each with its own *sql.DB.
func TestReadsSeeWritesThroughAnotherHandle(t *testing.T) {
	for name, tt := range map[string]struct {
		params string
		write  func(s *stage, db *sql.DB)
	}{
		"a write": {"", func(s *stage, db *sql.DB) { s.exec(s.Context(), db, insert) }},
		"a write directly after another": {"", func(s *stage, db *sql.DB) {
			s.exec(s.Context(), db, insert)
			s.node(s.Context(), s.db) // s.db must learn of the second write too
			s.exec(s.Context(), db, insert)
		}},
		"a write whose position is not asked for": {"lsn=lazy", func(s *stage, db *sql.DB) { s.exec(s.Context(), db, insert) }},
		"a write with lsn=off":                    {"lsn=off&consistency=eventual", func(s *stage, db *sql.DB) { s.exec(s.Context(), db, insert) }},
		"a write of unknown outcome": {"", func(s *stage, db *sql.DB) {
			s.Node(1).Inject(insert, 1, pgfake.Fault{Then: pgfake.Cut})
			_, err := db.Exec(insert)
			s.wantError("the write", err, helios.ErrOutcomeUnknown)
		}},
		"a write in a session": {"", func(s *stage, db *sql.DB) { s.exec(helios.WithSession(s.Context(), helios.NewSession()), db, insert) }},
		"a transaction": {"", func(s *stage, db *sql.DB) {
			tx, err := db.Begin()
			if err != nil {
				s.Fatal(err)
			}
			s.exec(s.Context(), tx, insert)
			if err := tx.Commit(); err != nil {
				s.Error(err)
			}
		}},
		"a write before the end of the handle": {"", func(s *stage, db *sql.DB) {
			s.exec(s.Context(), db, insert)
			if err := db.Close(); err != nil {
				s.Error(err)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, tt.params, func(s *stage) {
				other := s.db
				defer other.Close()
				s.open("")
				s.node(s.Context(), s.db) // asks the primary for the position of earlier writes
				s.Node(2).StopReplay()
				if got := s.node(s.Context(), s.db); got != "n2" {
					s.Errorf("before the write, a read went to %s, want n2", got)
				}
				tt.write(s, other)
				if got := s.node(s.Context(), s.db); got != "n1" {
					s.Errorf("after the write, a read went to %s, want n1", got)
				}
				s.Node(2).FollowImmediately()
				s.pass(2 * time.Second)
				s.node(s.Context(), s.db) // may ask the primary for the position
				if got := s.node(s.Context(), s.db); got != "n2" {
					s.Errorf("after n2 has caught up, a read went to %s, want n2", got)
				}
			})
		})
	}
}

func TestEverySessionSeesTablesCreatedThroughAnotherHandle(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		other := s.db
		defer other.Close()
		s.open("")
		s.Node(2).StopReplay()
		s.exec(s.Context(), other, "CREATE TABLE t ()")
		if got := s.node(helios.WithSession(s.Context(), helios.NewSession()), s.db); got != "n1" {
			s.Errorf("a read in a new session went to %s, want n1", got)
		}
	})
}

// The application may look for the write without the session before it repeats the write.
func TestReadsSeeWritesOfUnknownOutcomeInASession(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		other := s.db
		defer other.Close()
		s.open("")
		s.node(s.Context(), s.db)
		s.Node(2).StopReplay()
		s.Node(1).Inject(insert, 1, pgfake.Fault{Then: pgfake.Cut})
		_, err := s.db.ExecContext(helios.WithSession(s.Context(), helios.NewSession()), insert)
		s.wantError("the write", err, helios.ErrOutcomeUnknown)
		for name, db := range map[string]*sql.DB{"the same handle": s.db, "another handle": other} {
			if got := s.node(s.Context(), db); got != "n1" {
				s.Errorf("a read through %s went to %s, want n1", name, got)
			}
		}
	})
}

func TestReadsSeeWritesThroughThePrimaryPoolOfAnotherHandle(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		other := s.cluster
		defer s.db.Close()
		s.open("")
		s.node(s.Context(), s.db)
		s.Node(2).StopReplay()
		c := (*engine.Cluster)(other)
		c.Ledger().WroteOutside(c.Nodes().Routes().Primary, c.Ledger().Shared())
		if got := s.node(s.Context(), s.db); got != "n1" {
			s.Errorf("a read went to %s, want n1", got)
		}
	})
}

// The replica that is promoted has the write, and the other one has not.
func TestReadsSeeWritesThroughAnotherHandleDuringAFailover(t *testing.T) {
	play(t, 3, "lsn=lazy", func(s *stage) {
		other := s.db
		defer other.Close()
		s.open("")
		s.node(s.Context(), s.db)
		s.Node(3).StopReplay()
		s.exec(s.Context(), other, insert)
		s.Node(1).Kill()
		time.AfterFunc(3*time.Second, func() { s.Promote(s.Node(2)) })
		s.pass(2 * time.Second)
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("a read went to %s, want n2", got)
		}
	})
}

// Without a primary, reads need not wait for the position of a write that another handle has learned.
func TestReadsThroughAnotherHandleWorkWithoutAPrimary(t *testing.T) {
	play(t, 3, "", func(s *stage) {
		other, writer := s.db, s.cluster
		defer other.Close()
		s.open("")
		s.node(s.Context(), s.db)
		s.Node(3).StopReplay()
		justAsked(writer)
		s.exec(s.Context(), other, insert) // does not ask for its position
		s.pass(time.Second)                // but the handle asks soon
		s.Node(1).Kill()
		s.pass(10 * time.Second)
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("a read went to %s, want n2, which has the write", got)
		}
	})
}

func TestWritesToAnotherDatabaseDoNotMatter(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		other := s.db
		defer other.Close()
		s.open("database=books")
		s.Node(2).StopReplay()
		s.exec(s.Context(), other, insert)
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("a read went to %s, want n2", got)
		}
	})
}

func TestOnlyTheHandleThatHasWrittenReportsTheLoss(t *testing.T) {
	for _, params := range []string{"", "lsn=lazy"} {
		play(t, 2, params, func(s *stage) {
			other := s.db
			defer other.Close()
			s.Node(2).StopReplay()
			s.commitElsewhere()
			s.open("")
			s.node(s.Context(), s.db) // asks the primary for the position of earlier writes
			s.exec(s.Context(), other, insert)
			s.node(s.Context(), s.db)
			s.node(s.Context(), other)
			s.Node(1).Kill()
			s.Promote(s.Node(2))
			s.pass(10 * time.Second)
			s.node(s.Context(), s.db)
			s.wantError("the first read through the handle that has written", other.QueryRow(where).Scan(new(string)), helios.ErrWriteLost)
		})
	}
}

// A copy of the servers, for example for tests, has the same system identifier.
func TestWritesToACopyOfTheServersDoNotMatter(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		clone := &stage{T: s.T, Cluster: pgfake.NewCluster(2), hosts: []string{"copy1", "copy2"}}
		clone.SystemID = s.SystemID
		defer clone.Cluster.Close()
		clone.AnswerProbes()
		clone.open("", helios.WithDialFunc(func(ctx context.Context, network, address string) (net.Conn, error) {
			return clone.Dial(ctx, network, strings.Replace(address, "copy", "n", 1))
		}), helios.WithLookupFunc(clone.Lookup))
		defer clone.close()
		s.Node(2).StopReplay()
		clone.exec(s.Context(), clone.db, insert)
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("a read went to %s, want n2", got)
		}
	})
}

// While a new node has not answered yet, the view of a handle is not complete.
func TestReadsSeeWritesThroughAnotherHandleWhileANodeIsAdded(t *testing.T) {
	play(t, 3, "", func(s *stage) {
		other := s.db
		defer other.Close()
		s.hosts = []string{"n1", "n2"}
		s.open("")
		s.node(s.Context(), s.db)
		s.pass(time.Minute) // later, reads do not wait for a complete view
		s.Node(2).StopReplay()
		s.Node(3).BlackHole()
		if err := s.cluster.AddReplica(s.Context(), "n3"); err != nil {
			s.Fatal(err)
		}
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("before the write, a read went to %s, want n2", got)
		}
		s.exec(s.Context(), other, insert)
		if got := s.node(s.Context(), s.db); got != "n1" {
			s.Errorf("a read went to %s, want n1", got)
		}
	})
}
