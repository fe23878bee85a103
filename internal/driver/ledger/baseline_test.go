package ledger_test

import (
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// A migration tool may create tables just before the program starts.
func TestReadsSeeWhatWasCommittedBeforeTheStart(t *testing.T) {
	for name, tt := range map[string]struct{ params, want string }{
		"session":  {"", "n1"},
		"eventual": {"consistency=eventual", "n2"},
		// These reads cannot use the primary. A replica that is always behind must still answer them.
		"without the primary": {"replica_fallback=error", "n2"},
	} {
		t.Run(name, func(t *testing.T) {
			commit := func(s *stage.Stage) {
				s.Node(2).StopReplay()
				s.CommitElsewhere()
			}
			stage.PlayPrepared(t, "15.18", 2, tt.params, commit, func(s *stage.Stage) {
				if got := s.ReadNode(s.Context(), s.DB); got != tt.want {
					s.Errorf("a read went to %s, want %s", got, tt.want)
				}
				if got := s.ReadNode(helios.WithSession(s.Context(), helios.NewSession()), s.DB); got != tt.want {
					s.Errorf("a read in a new session went to %s, want %s", got, tt.want)
				}
			})
		})
	}
}

// The primary may be restarting when the program starts.
func TestReadsSeeWhatWasCommittedBeforeThePrimaryAnswers(t *testing.T) {
	prepare := func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.CommitElsewhere()
		s.Node(1).Refuse()
	}
	stage.PlayPrepared(t, "15.18", 2, "", prepare, func(s *stage.Stage) {
		s.ReadNode(s.Context(), s.DB)
		s.Node(1).Start()
		s.Pass(5 * time.Second)
		wantRead(s.Context(), s, s.DB, "a read", "n1")
	})
}

// A failover may lose the last change of the schema, but keep those before.
func TestReadsSeeTheTablesThatAFailoverHasKept(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		s.Node(3).StopReplay()
		s.Exec(s.Context(), s.DB, "CREATE TABLE kept ()")
		s.Pass(time.Second)
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, "CREATE TABLE lost ()")
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Pass(10 * time.Second)
		for range 10 {
			if got := s.ReadNode(helios.WithSession(s.Context(), helios.NewSession()), s.DB); got != "n2" {
				s.Errorf("a read in a new session went to %s, want n2: the kept table is missing on n3", got)
			}
		}
	})
}

func TestReadsSeeNewTablesAfterAFailover(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		s.Node(3).StopReplay()
		s.Exec(s.Context(), s.DB, "CREATE TABLE t ()")
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Exec(s.Context(), s.DB, stage.Insert) // waits until the driver knows the new primary
		for range 10 {
			if got := s.ReadNode(helios.WithSession(s.Context(), helios.NewSession()), s.DB); got != "n2" {
				s.Errorf("a read in a new session went to %s, want n2: the table is missing on n3", got)
			}
		}
	})
}
