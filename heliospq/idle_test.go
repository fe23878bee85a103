package heliospq_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospq"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// playQuiet is like stage.Play with three nodes, for a handle of which database/sql keeps no idle connection.
func playQuiet(t *testing.T, f func(s *stage.Stage, db *sql.DB)) {
	t.Helper()
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		db, err := heliospq.Open("postgres://app@n1,n2,n3/shop?sslmode=disable", helios.WithDialFunc(s.Dial), helios.WithLookupFunc(s.Lookup))
		if err != nil {
			s.Fatal(err)
		}
		defer db.Close()
		db.SetMaxIdleConns(0)
		s.ReadNode(s.Context(), db)
		f(s, db)
	})
}

func TestAQuietHandleReportsALostWrite(t *testing.T) {
	playQuiet(t, func(s *stage.Stage, db *sql.DB) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), db, stage.Insert)
		s.Pass(time.Minute)
		stage.TakeOver(s)
		s.Pass(time.Minute)
		s.WantError("the first read", db.QueryRow(stage.Where).Scan(new(string)), helios.ErrWriteLost)
	})
}

func TestAQuietHandleRefusesAnOldPrimaryThatReturns(t *testing.T) {
	playQuiet(t, func(s *stage.Stage, db *sql.DB) {
		s.Pass(time.Minute)
		s.Node(3).Kill()
		stage.TakeOver(s)
		s.Pass(time.Minute)
		s.Node(2).Kill()
		s.Node(1).Start()
		_, err := db.Exec(stage.Insert)
		s.WantError("Exec", err, helios.ErrNoPrimary)
		s.WantExecuted(stage.Insert)
	})
}

func TestAHangingReplicaDoesNotDelayAQuietHandle(t *testing.T) {
	playQuiet(t, func(s *stage.Stage, db *sql.DB) {
		s.Node(3).Hang()
		defer s.Node(3).Resume()
		for range 4 {
			s.Pass(time.Minute)
			ctx, cancel := context.WithTimeout(s.Context(), 800*time.Millisecond)
			s.ReadNode(ctx, db)
			cancel()
		}
	})
}
