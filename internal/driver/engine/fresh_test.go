package engine_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
)

// Another process writes, and the replica replays it a second later.
func TestFreshReadsSeeTheWritesOfOtherProcesses(t *testing.T) {
	play(t, 2, "consistency=eventual", func(s *stage) {
		s.Node(2).FollowAfter(time.Second)
		producer := &stage{T: t, Cluster: s.Cluster}
		producer.open("")
		defer producer.db.Close()
		producer.exec(s.Context(), producer.db, insert)
		if got := s.node(s.Context(), s.db); got != "n2" {
			t.Errorf("a plain read went to %s, want n2", got)
		}
		ctx, err := helios.Fresh(s.Context(), s.db)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.node(ctx, s.db); got != "n1" {
			t.Errorf("while n2 is behind, a fresh read went to %s, want n1", got)
		}
		s.pass(2 * time.Second)
		if got := s.node(ctx, s.db); got != "n2" {
			t.Errorf("when n2 has caught up, a fresh read went to %s, want n2", got)
		}
	})
}

// The handler of Listen gets a context for the primary. A job that it starts can still use replicas.
func TestFreshReplacesTheHintForThePrimary(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		ctx, err := helios.Fresh(helios.Primary(s.Context()), s.db)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.node(ctx, s.db); got != "n2" {
			t.Errorf("the read went to %s, want n2", got)
		}
	})
}

func TestFreshNeedsPositions(t *testing.T) {
	play(t, 2, "consistency=eventual&lsn=off", func(s *stage) {
		if _, err := helios.Fresh(s.Context(), s.db); err == nil || !strings.Contains(err.Error(), "lsn=eager") {
			t.Errorf("Fresh with lsn=off = %v, want an error with the remedy", err)
		}
		synctest.Wait()
	})
}

// writeElsewhere commits a write that the *sql.DB of the stage does not know of.
func (s *stage) writeElsewhere() {
	s.Helper()
	other := &stage{T: s.T, Cluster: s.Cluster}
	other.open("")
	defer other.db.Close()
	other.exec(s.Context(), other.db, insert)
}

func TestFreshRefusesAConnectionStringWithoutThePrimary(t *testing.T) {
	play(t, 2, "target_session_attrs=standby", func(s *stage) {
		if _, err := helios.Fresh(s.Context(), s.db); err == nil || !strings.Contains(err.Error(), "target_session_attrs=standby") {
			t.Errorf("Fresh = %v, want an error that names target_session_attrs", err)
		}
	})
}

func TestFreshAddsToTheSessionOfTheCaller(t *testing.T) {
	for name, with := range map[string]func(context.Context) context.Context{
		"WithSession":   func(ctx context.Context) context.Context { return helios.WithSession(ctx, helios.NewSession()) },
		"WithSessionID": func(ctx context.Context) context.Context { return helios.WithSessionID(ctx, "user-42") },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, "", func(s *stage) {
				s.Node(2).FollowAfter(time.Second)
				s.writeElsewhere()
				ctx := with(s.Context())
				fresh, err := helios.Fresh(ctx, s.db)
				if err != nil {
					t.Fatal(err)
				}
				if got := s.node(ctx, s.db); got != "n1" {
					t.Errorf("after Fresh, the caller's session read on %s, want n1", got)
				}
				s.pass(2 * time.Second)
				s.exec(fresh, s.db, insert)
				if got := s.node(ctx, s.db); got != "n1" {
					t.Errorf("after a write with the fresh context, the caller's session read on %s, want n1", got)
				}
			})
		})
	}
}

// A named node answers whatever it has replayed.
func TestFreshReplacesANamedNode(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		s.Node(2).StopReplay()
		s.writeElsewhere()
		ctx, err := helios.Fresh(helios.Node(s.Context(), "n2"), s.db)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.node(ctx, s.db); got != "n1" {
			t.Errorf("the read went to %s, want n1", got)
		}
	})
}

// A primary that was made read-only may have a successor that the driver cannot reach.
func TestFreshDoesNotAskAFencedPrimary(t *testing.T) {
	play(t, 2, "failover_wait=1s", func(s *stage) {
		s.Node(1).SetReadOnly(true)
		s.pass(3 * time.Second)
		_, err := helios.Fresh(s.Context(), s.db)
		s.wantError("Fresh", err, helios.ErrNoPrimary)
	})
}

// The primary has become a standby since the last probe.
func TestFreshDoesNotAskAFormerPrimary(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Node(1).Follow(s.Node(2))
		s.Node(1).Start()
		s.Node(1).StopReplay()
		s.writeElsewhere()
		ctx, err := helios.Fresh(s.Context(), s.db)
		if err != nil {
			t.Fatal(err)
		}
		s.pass(time.Second)
		if got, want := tokenOf(ctx).LSN, s.Node(2).Position().LSN; got < want {
			t.Errorf("the session has the position %s, want %s", got, want)
		}
	})
}
