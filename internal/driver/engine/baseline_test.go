package engine_test

import (
	"testing"
	"time"

	"github.com/heliosdb/helios"
)

// commitElsewhere commits something on the first node, as another program would.
func (s *stage) commitElsewhere() {
	s.Node(1).SetInsertLSN(s.Node(1).Position().LSN + 0x100)
	s.Node(1).Flush()
}

// A migration tool may create tables just before the program starts.
func TestReadsSeeWhatWasCommittedBeforeTheStart(t *testing.T) {
	for name, tt := range map[string]struct{ params, want string }{
		"session":  {"", "n1"},
		"eventual": {"consistency=eventual", "n2"},
		// These reads cannot use the primary. A replica that is always behind must still answer them.
		"without the primary": {"replica_fallback=error", "n2"},
	} {
		t.Run(name, func(t *testing.T) {
			commit := func(s *stage) {
				s.Node(2).StopReplay()
				s.commitElsewhere()
			}
			playPrepared(t, "15.18", 2, tt.params, commit, func(s *stage) {
				if got := s.node(s.Context(), s.db); got != tt.want {
					s.Errorf("a read went to %s, want %s", got, tt.want)
				}
				if got := s.node(helios.WithSession(s.Context(), helios.NewSession()), s.db); got != tt.want {
					s.Errorf("a read in a new session went to %s, want %s", got, tt.want)
				}
			})
		})
	}
}

// The primary may be restarting when the program starts.
func TestReadsSeeWhatWasCommittedBeforeThePrimaryAnswers(t *testing.T) {
	prepare := func(s *stage) {
		s.Node(2).StopReplay()
		s.commitElsewhere()
		s.Node(1).Refuse()
	}
	playPrepared(t, "15.18", 2, "", prepare, func(s *stage) {
		s.node(s.Context(), s.db)
		s.Node(1).Start()
		s.pass(5 * time.Second)
		if got := s.node(s.Context(), s.db); got != "n1" {
			s.Errorf("a read went to %s, want n1", got)
		}
	})
}

// A failover may lose the last change of the schema, but keep those before.
func TestReadsSeeTheTablesThatAFailoverHasKept(t *testing.T) {
	play(t, 3, "", func(s *stage) {
		s.Node(3).StopReplay()
		s.exec(s.Context(), s.db, "CREATE TABLE kept ()")
		s.pass(time.Second)
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, "CREATE TABLE lost ()")
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.pass(10 * time.Second)
		for range 10 {
			if got := s.node(helios.WithSession(s.Context(), helios.NewSession()), s.db); got != "n2" {
				s.Errorf("a read in a new session went to %s, want n2: the kept table is missing on n3", got)
			}
		}
	})
}

func TestReadsSeeNewTablesAfterAFailover(t *testing.T) {
	play(t, 3, "", func(s *stage) {
		s.Node(3).StopReplay()
		s.exec(s.Context(), s.db, "CREATE TABLE t ()")
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.exec(s.Context(), s.db, insert) // waits until the driver knows the new primary
		for range 10 {
			if got := s.node(helios.WithSession(s.Context(), helios.NewSession()), s.db); got != "n2" {
				s.Errorf("a read in a new session went to %s, want n2: the table is missing on n3", got)
			}
		}
	})
}
