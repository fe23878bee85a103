package engine_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// Another replica with the same replay position may not show the record that the first one was replaying.
func TestSessionStaysOnTheReplicaThatHasShownItsPosition(t *testing.T) {
	stage.Play(t, 4, stage.Rare+"&balance=round_robin", func(s *stage.Stage) {
		s.Stall()
		for range 3 {
			ctx := s.NewSession()
			first := s.ReadNode(ctx, s.DB)
			for range 5 {
				s.Costs(1, "read", func() {
					if got := s.ReadNode(ctx, s.DB); got != first || got == "n1" {
						s.Fatalf("a read ran on %s after one on %s, want the same replica", got, first)
					}
				})
			}
			s.ResetLog()
			s.SeenInTx(ctx, &sql.TxOptions{ReadOnly: true}, (*sql.Tx).Commit)
			s.WantExecuted(stage.Visible, first)
		}
	})
}

func TestReplicaMustHaveTheWholePositionUnlessItHasShownIt(t *testing.T) {
	for name, change := range map[string]func(ctx context.Context, s *stage.Stage) context.Context{
		"after a restart": func(ctx context.Context, s *stage.Stage) context.Context {
			s.Node(2).Kill()
			s.Node(2).Start()
			s.Pass(stage.Trip)
			return ctx
		},
		"on a new connection": func(ctx context.Context, s *stage.Stage) context.Context {
			for range s.Driver.Status().Nodes[1].Conns.Open {
				rows, err := s.DB.QueryContext(helios.Node(s.Context(), "n2"), stage.Where)
				if err != nil {
					s.Fatal(err)
				}
				context.AfterFunc(s.Context(), func() { rows.Close() })
			}
			return ctx
		},
		"in a session from the token": func(ctx context.Context, s *stage.Stage) context.Context { return stage.WithTokenOf(s, ctx) },
		"after an equal token, which may be from another replica": func(ctx context.Context, _ *stage.Stage) context.Context {
			session, _ := helios.SessionOf(ctx)
			session.Advance(session.Token())
			return ctx
		},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.Stall()
				ctx := s.NewSession()
				s.ReadNode(ctx, s.DB)
				if got := s.ReadNode(change(ctx, s), s.DB); got != "n1" {
					s.Errorf("the read ran on %s, want n1", got)
				}
			})
		})
	}
}

func TestFailedProofDoesNotKeepOlderPositionsFromTheReplica(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		s.Node(2).StopReplay()
		early, late := s.NewSession(), s.NewSession()
		s.Exec(early, s.DB, stage.Insert)
		s.Exec(late, s.DB, stage.Insert)
		for range 20 { // until the rest outlasts a read on the primary
			behind := s.Driver.Stats().Behind
			if s.ReadNode(late, s.DB); behind >= 6 && s.Driver.Stats().Behind > behind {
				break
			}
		}
		s.Node(2).Replay(stage.TokenOf(early).LSN)
		if got := s.ReadNode(early, s.DB); got != "n2" {
			s.Errorf("the read ran on %s, want n2, which has its position", got)
		}
	})
}

func TestReadsOfSessionsKeepTheReplayPositionCurrent(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		s.Exec(s.NewSession(), s.DB, stage.Insert)
		s.ReadNode(s.NewSession(), s.DB) // needs no proof
		if got, want := s.Driver.Status().Nodes[1].ReplayLSN, s.Node(2).Position().LSN; got != want {
			s.Errorf("the known replay position is %s, want %s", got, want)
		}
	})
}
