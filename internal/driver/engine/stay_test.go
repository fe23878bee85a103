package engine_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/heliosdb/helios"
)

// stall stops replay on all replicas, and lets them receive one more commit. A read there then gives a
// session a position one byte beyond the replay position.
func (s *stage) stall() {
	s.Helper()
	s.warm(insert)
	for _, n := range s.Nodes()[1:] {
		n.StopReplay()
	}
	s.exec(s.newSession(), s.db, insert)
}

func (s *stage) newSession() context.Context {
	return helios.WithSession(s.Context(), helios.NewSession())
}

// Another replica with the same replay position may not show the record that the first one was replaying.
func TestSessionStaysOnTheReplicaThatHasShownItsPosition(t *testing.T) {
	play(t, 4, rare+"&balance=round_robin", func(s *stage) {
		s.stall()
		for range 3 {
			ctx := s.newSession()
			first := s.node(ctx, s.db)
			for range 5 {
				s.costs(1, "read", func() {
					if got := s.node(ctx, s.db); got != first || got == "n1" {
						s.Fatalf("a read ran on %s after one on %s, want the same replica", got, first)
					}
				})
			}
			s.ResetLog()
			s.seenInTx(ctx, &sql.TxOptions{ReadOnly: true}, (*sql.Tx).Commit)
			s.wantExecuted(visible, first)
		}
	})
}

func TestReplicaMustHaveTheWholePositionUnlessItHasShownIt(t *testing.T) {
	for name, change := range map[string]func(ctx context.Context, s *stage) context.Context{
		"after a restart": func(ctx context.Context, s *stage) context.Context {
			s.Node(2).Kill()
			s.Node(2).Start()
			s.pass(trip)
			return ctx
		},
		"on a new connection": func(ctx context.Context, s *stage) context.Context {
			for range s.cluster.Status().Nodes[1].Conns.Open {
				rows, err := s.db.QueryContext(helios.Node(s.Context(), "n2"), where)
				if err != nil {
					s.Fatal(err)
				}
				context.AfterFunc(s.Context(), func() { rows.Close() })
			}
			return ctx
		},
		"in a session from the token": func(ctx context.Context, s *stage) context.Context { return withTokenOf(s, ctx) },
		"after an equal token, which may be from another replica": func(ctx context.Context, _ *stage) context.Context {
			session, _ := helios.SessionOf(ctx)
			session.Advance(session.Token())
			return ctx
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, rare, func(s *stage) {
				s.stall()
				ctx := s.newSession()
				s.node(ctx, s.db)
				if got := s.node(change(ctx, s), s.db); got != "n1" {
					s.Errorf("the read ran on %s, want n1", got)
				}
			})
		})
	}
}

func TestFailedProofDoesNotKeepOlderPositionsFromTheReplica(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.warm(insert)
		s.Node(2).StopReplay()
		early, late := s.newSession(), s.newSession()
		s.exec(early, s.db, insert)
		s.exec(late, s.db, insert)
		for range 20 { // until the rest outlasts a read on the primary
			behind := s.cluster.Stats().Behind
			if s.node(late, s.db); behind >= 6 && s.cluster.Stats().Behind > behind {
				break
			}
		}
		s.Node(2).Replay(tokenOf(early).LSN)
		if got := s.node(early, s.db); got != "n2" {
			s.Errorf("the read ran on %s, want n2, which has its position", got)
		}
	})
}

func TestReadsOfSessionsKeepTheReplayPositionCurrent(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.warm(insert)
		s.exec(s.newSession(), s.db, insert)
		s.node(s.newSession(), s.db) // needs no proof
		if got, want := s.cluster.Status().Nodes[1].ReplayLSN, s.Node(2).Position().LSN; got != want {
			s.Errorf("the known replay position is %s, want %s", got, want)
		}
	})
}
