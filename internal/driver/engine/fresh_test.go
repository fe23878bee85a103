package engine_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// Another process writes, and the replica replays it a second later.
func TestFreshReadsSeeTheWritesOfOtherProcesses(t *testing.T) {
	stage.Play(t, 2, "consistency=eventual", func(s *stage.Stage) {
		s.Node(2).FollowAfter(time.Second)
		producer := &stage.Stage{T: t, Cluster: s.Cluster}
		producer.OpenDB("")
		defer producer.DB.Close()
		producer.Exec(s.Context(), producer.DB, stage.Insert)
		wantRead(s.Context(), s, s.DB, "a plain read", "n2")
		ctx, err := helios.Fresh(s.Context(), s.DB)
		must.OK(t, err)
		wantRead(ctx, s, s.DB, "while n2 is behind, a fresh read", "n1")
		s.Pass(2 * time.Second)
		wantRead(ctx, s, s.DB, "when n2 has caught up, a fresh read", "n2")
	})
}

// The handler of Listen gets a context for the primary. A job that it starts can still use replicas.
func TestFreshReplacesTheHintForThePrimary(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		ctx, err := helios.Fresh(helios.Primary(s.Context()), s.DB)
		must.OK(t, err)
		wantRead(ctx, s, s.DB, "the read", "n2")
	})
}

func TestFreshNeedsPositions(t *testing.T) {
	stage.Play(t, 2, "consistency=eventual&lsn=off", func(s *stage.Stage) {
		if _, err := helios.Fresh(s.Context(), s.DB); err == nil || !strings.Contains(err.Error(), "lsn=eager") {
			t.Errorf("Fresh with lsn=off = %v, want an error with the remedy", err)
		}
		synctest.Wait()
	})
}

// writeElsewhere commits a write that the *sql.DB of the stage does not know of.
func writeElsewhere(s *stage.Stage) {
	s.Helper()
	other := &stage.Stage{T: s.T, Cluster: s.Cluster}
	other.OpenDB("")
	defer other.DB.Close()
	other.Exec(s.Context(), other.DB, stage.Insert)
}

func TestFreshRefusesAConnectionStringWithoutThePrimary(t *testing.T) {
	stage.Play(t, 2, "target_session_attrs=standby", func(s *stage.Stage) {
		if _, err := helios.Fresh(s.Context(), s.DB); err == nil || !strings.Contains(err.Error(), "target_session_attrs=standby") {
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
			stage.Play(t, 2, "", func(s *stage.Stage) {
				s.Node(2).FollowAfter(time.Second)
				writeElsewhere(s)
				ctx := with(s.Context())
				fresh, err := helios.Fresh(ctx, s.DB)
				must.OK(t, err)
				if got := s.ReadNode(ctx, s.DB); got != "n1" {
					t.Errorf("after Fresh, the caller's session read on %s, want n1", got)
				}
				s.Pass(2 * time.Second)
				s.Exec(fresh, s.DB, stage.Insert)
				if got := s.ReadNode(ctx, s.DB); got != "n1" {
					t.Errorf("after a write with the fresh context, the caller's session read on %s, want n1", got)
				}
			})
		})
	}
}

// A named node answers whatever it has replayed.
func TestFreshReplacesANamedNode(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Node(2).StopReplay()
		writeElsewhere(s)
		ctx, err := helios.Fresh(helios.Node(s.Context(), "n2"), s.DB)
		must.OK(t, err)
		wantRead(ctx, s, s.DB, "the read", "n1")
	})
}

// A primary that was made read-only may have a successor that the driver cannot reach.
func TestFreshDoesNotAskAFencedPrimary(t *testing.T) {
	stage.Play(t, 2, "failover_wait=1s", func(s *stage.Stage) {
		s.Node(1).SetReadOnly(true)
		s.Pass(3 * time.Second)
		_, err := helios.Fresh(s.Context(), s.DB)
		s.WantError("Fresh", err, helios.ErrNoPrimary)
	})
}

// The primary has become a standby since the last probe.
func TestFreshDoesNotAskAFormerPrimary(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Node(1).Follow(s.Node(2))
		s.Node(1).Start()
		s.Node(1).StopReplay()
		writeElsewhere(s)
		ctx, err := helios.Fresh(s.Context(), s.DB)
		must.OK(t, err)
		s.Pass(time.Second)
		if got, want := stage.TokenOf(ctx).LSN, s.Node(2).Position().LSN; got < want {
			t.Errorf("the session has the position %s, want %s", got, want)
		}
	})
}
