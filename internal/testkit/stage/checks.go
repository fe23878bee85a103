package stage

import (
	"errors"
	"slices"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Costs checks the number of round trips that f makes on all nodes. It also checks that f takes no
// longer than these round trips.
func (s *Stage) Costs(want int, what string, f func()) {
	s.Helper()
	before, begun := s.Trips(), time.Now()
	f()
	took := time.Since(begun)
	synctest.Wait()
	if got := s.Trips() - before; got != want || took != time.Duration(want)*Trip {
		s.Errorf("%s: %d round trips in %v, want %d in %v; log:\n%s", what, got, took, want, time.Duration(want)*Trip, s.Told())
	}
}

// Within checks how long f takes.
func (s *Stage) Within(want time.Duration, what string, f func()) {
	s.Helper()
	begun := time.Now()
	f()
	if took := time.Since(begun); took != want {
		s.Errorf("%s took %v, want %v", what, took, want)
	}
}

// WantExecuted checks which nodes executed a statement.
func (s *Stage) WantExecuted(text string, nodes ...string) {
	s.Helper()
	if got := s.Executed(text); !slices.Equal(got, nodes) {
		s.Errorf("%s was executed on %v, want %v; log:\n%s", text, got, nodes, s.Told())
	}
}

// WantTried checks how many times nodes received a statement.
func (s *Stage) WantTried(text string, want int) {
	s.Helper()
	if got := s.Tried(text); got != want {
		s.Errorf("%s was sent %d times, want %d; log:\n%s", text, got, want, s.Told())
	}
}

// WantError checks an error with errors.Is.
func (s *Stage) WantError(what string, err, want error) {
	s.Helper()
	if !errors.Is(err, want) {
		s.Errorf("%s = %v, want %v", what, err, want)
	}
}

// WantCode checks that err is an unwrapped error of PostgreSQL with the given SQLSTATE.
func (s *Stage) WantCode(what string, err error, code string) {
	s.Helper()
	if pg, ok := err.(*pgconn.PgError); !ok || pg.Code != code { //nolint:errorlint // some libraries use a type assertion
		s.Errorf("%s = %v (%T), want an unwrapped *pgconn.PgError with SQLSTATE %s", what, err, err, code)
	}
}

// WantHealthy checks that no node was marked down.
func (s *Stage) WantHealthy() {
	s.Helper()
	for _, node := range s.Driver.Status().Nodes {
		if !node.Healthy {
			s.Errorf("%s is %s: %s", node.Name, node.State, node.Reason)
		}
	}
}
