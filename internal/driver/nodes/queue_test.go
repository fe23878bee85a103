package nodes_test

import (
	"database/sql"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

const pooled = "pooler=transaction"

// pause pauses the poolers of nodes for d, and returns when the probes have noticed that.
func pause(s *stage.Stage, d time.Duration, nodes ...*pgfake.Node) (wait func()) {
	for _, n := range nodes {
		n.Queue(pgfake.Forever)
	}
	wait = stage.Later(d, func() {
		for _, n := range nodes {
			n.Queue(0)
		}
	})
	s.Pass(3 * time.Second)
	return wait
}

func inserts(n *pgfake.Node) int {
	return len(slices.DeleteFunc(n.Statements(), func(sql string) bool { return sql != stage.Insert }))
}

func TestNewStatementsWaitInTheQueueOfAPooler(t *testing.T) {
	for _, tt := range []struct {
		name, params   string
		paused         int // number of nodes
		logins, opened bool
	}{
		{name: "primary", paused: 1},
		{name: "all", paused: 2},
		{name: "failover_wait=0", params: "&failover_wait=0", paused: 1},
		{name: "min_replicas", params: "&min_replicas=1", paused: 2},
		{name: "logins wait too", paused: 1, logins: true},
		{name: "new handle", paused: 1, opened: true},
		{name: "new handle, all", paused: 2, opened: true},
		{name: "new handle, logins wait too", paused: 2, logins: true, opened: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			stage.Play(t, 2, pooled+tt.params, func(s *stage.Stage) {
				if tt.logins {
					s.Node(1).QueueLogins()
				}
				if tt.opened {
					s.CloseDB()
				}
				defer pause(s, time.Minute, s.Nodes()[:tt.paused]...)()
				if tt.opened {
					s.OpenDB(pooled)
				}
				defer stage.Later(0, func() { s.ReadNode(s.Context(), s.DB) })()
				s.Exec(s.Context(), s.DB, stage.Insert)
				if got := inserts(s.Node(1)); got != 1 {
					t.Errorf("the write was executed %d times", got)
				}
			})
		})
	}
}

// No probe is ever answered in time.
func TestAQueueThatNeverEndsServesANewHandle(t *testing.T) {
	stage.PlayPrepared(t, "15.18", 2, pooled, func(s *stage.Stage) { s.Node(1).Queue(15 * time.Second) }, func(s *stage.Stage) {
		for range 10 {
			s.Exec(s.Context(), s.DB, stage.Insert)
		}
		s.Node(1).Queue(0)
	})
}

func TestFewProbesPileUpInAQueue(t *testing.T) {
	stage.Play(t, 1, pooled, func(s *stage.Stage) {
		defer pause(s, 101*time.Second, s.Node(1))()
		s.Pass(97 * time.Second)
		if got := s.Node(1).Counters().Open; got > 12 {
			t.Errorf("the pooler has %d clients after a pause of 100 s", got)
		}
	})
}

func TestATransactionOutlastsTheQueueOfItsReplica(t *testing.T) {
	for _, failover := range []bool{false, true} {
		stage.Play(t, 3, pooled, func(s *stage.Stage) {
			ctx := helios.WithConsistency(s.Context(), helios.Eventual)
			tx, err := s.DB.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
			if err != nil {
				t.Fatal(err)
			}
			defer tx.Rollback()
			busy, other := s.Node(2), s.Node(3)
			if s.ReadNode(ctx, tx) != busy.Name {
				busy, other = other, busy
			}
			defer pause(s, time.Minute, busy)()
			if got := s.ReadNode(ctx, s.DB); got != other.Name {
				t.Errorf("%s has answered a new read, want %s", got, other.Name)
			}
			if failover {
				s.Node(1).Kill()
				s.Promote(other)
			}
			s.Pass(30 * time.Second)
			if got := s.ReadNode(ctx, tx); got != busy.Name {
				t.Errorf("the transaction has moved from %s to %s", busy.Name, got)
			}
		})
	}
}

func TestAReadThatNeedsAReplicaWaitsInItsQueue(t *testing.T) {
	for _, params := range []string{"&replica_fallback=error", "&target_session_attrs=standby"} {
		stage.Play(t, 2, pooled+params, func(s *stage.Stage) {
			defer pause(s, time.Minute, s.Node(2))()
			if got := s.ReadNode(helios.WithConsistency(s.Context(), helios.Eventual), s.DB); got != "n2" {
				t.Errorf("%s: %s has answered", params, got)
			}
		})
	}
}

// From outside, a server that hangs behind its pooler looks like a queue.
func TestAWriteLeavesAQueueForTheNewPrimary(t *testing.T) {
	stage.Play(t, 2, pooled, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		resumed := pause(s, time.Minute, s.Node(1))
		defer stage.Later(20*time.Second, func() { s.Promote(s.Node(2)) })()
		before, begun := s.Node(1).Position(), time.Now()
		s.Exec(s.Context(), s.DB, stage.Insert)
		if took := time.Since(begun); took > 22*time.Second || inserts(s.Node(2)) != 1 {
			t.Errorf("the write took %v, and the new primary has executed it %d times", took, inserts(s.Node(2)))
		}
		resumed()
		if s.Pass(time.Second); s.Node(1).Position() != before {
			t.Error("the old primary has committed the write too")
		}
	})
}

func TestAQueueEndsWithItsPooler(t *testing.T) {
	for name, end := range map[string]func(*pgfake.Node){"hangs": (*pgfake.Node).Hang, "unreachable": (*pgfake.Node).BlackHole} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, pooled, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Node(1).Queue(pgfake.Forever)
				s.Pass(3 * time.Second)
				defer stage.Later(time.Minute, func() { end(s.Node(1)) })()
				begun := time.Now()
				_, err := s.DB.ExecContext(s.Context(), stage.Insert)
				if took := time.Since(begun); !errors.Is(err, helios.ErrNoPrimary) || took < time.Minute || took > 80*time.Second {
					t.Errorf("got %v after %v, want ErrNoPrimary soon after the end of the pooler", err, took)
				}
				s.Node(1).Kill()
			})
		})
	}
}

// The probe has lost its connection, and other clients have taken the room.
func TestAPoolerWithoutRoomKeepsItsConnections(t *testing.T) {
	stage.Play(t, 2, pooled, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(1).RefuseStartup(&pgfake.Error{Code: "08P01", Message: "no more connections allowed (max_client_conn)"})
		s.Node(1).Inject("SELECT pg_catalog.pg_is_in_recovery(), CASE WHEN NOT*", 1, stage.Cut)
		s.Pass(time.Minute)
		s.Exec(s.Context(), s.DB, stage.Insert)
	})
}

func TestAPrimaryDoesNotTakeOverFromItself(t *testing.T) {
	stage.Play(t, 2, pooled, func(s *stage.Stage) {
		_, before := s.NodeSet().Counts()
		for _, n := range s.Nodes() {
			n.Kill()
			s.Pass(3 * time.Second)
		}
		if _, changes := s.NodeSet().Counts(); changes != before {
			t.Errorf("the primary has changed %d times while no node answers", changes-before)
		}
	})
}

// PgBouncer makes clients wait for a server that has stopped. The probes have not noticed that yet.
func TestAWriteAfterTheEndOfAServerBehindAPoolerRunsOnTheNext(t *testing.T) {
	stage.Play(t, 2, pooled, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(1).Inject(stage.Insert, 1, pgfake.Fault{Delay: stage.Trip, Err: &pgfake.Error{Severity: "FATAL", Code: "57P01"}})
		defer stage.Later(stage.Trip, func() {
			s.Node(1).Inject(stage.Insert, 0, pgfake.Fault{Hang: true})
			s.Node(1).Inject("SELECT pg_catalog.pg_is_in_recovery(), CASE WHEN NOT*", 0, pgfake.Fault{Hang: true})
		})()
		defer stage.Later(time.Second, func() { stage.TakeOver(s) })()
		s.Exec(s.Context(), s.DB, stage.Insert)
		if got := inserts(s.Node(2)); got != 1 {
			t.Errorf("the new primary has executed the write %d times", got)
		}
	})
}
