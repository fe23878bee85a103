package engine_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// roleQuery matches the query for the role of a server. PostgreSQL 13 does not report its role, so the
// driver must ask for it.
const roleQuery = `~^(ROLLBACK; )?SELECT pg_catalog\.pg_is_in_recovery\(\), pg_catalog\.current_setting\('default`

// A primary is fenced while default_transaction_read_only is on. A write waits until the fence is
// lifted or another primary is known. If the context ends first, the write fails with
// context.DeadlineExceeded, even while the driver asks the server for its role.
func TestWriteOnAFencedPrimaryReportsTheDeadline(t *testing.T) {
	for _, version := range []string{"15.18", "13.16"} {
		for limit := stage.Trip / 4; limit < 6*stage.Trip; limit += stage.Trip / 2 {
			t.Run(fmt.Sprint(version, " ", limit), func(t *testing.T) {
				stage.PlayOn(t, version, 2, stage.Rare, func(s *stage.Stage) {
					s.Exec(s.Context(), s.DB, stage.Insert)
					s.Node(1).SetReadOnly(true)
					ctx, cancel := context.WithTimeout(s.Context(), limit)
					defer cancel()
					_, err := s.DB.ExecContext(ctx, stage.Insert)
					s.WantError("Exec", err, context.DeadlineExceeded)
					if _, bare := err.(*pgconn.PgError); bare { //nolint:errorlint // this checks the type itself
						s.Errorf("Exec = %v, want a wrapped error", err)
					}
					s.WantExecuted(stage.Insert, "n1")
				})
			})
		}
	}
}

func TestWriteIsRetriedIfAFencedPrimaryIsLostBeforeItReportsItsRole(t *testing.T) {
	for name, write := range map[string]func(s *stage.Stage){
		"single statement": func(s *stage.Stage) { s.Exec(s.Context(), s.DB, stage.Insert) },
		"transaction":      func(s *stage.Stage) { transact(s, stage.Insert) },
	} {
		t.Run(name, func(t *testing.T) {
			stage.PlayOn(t, "13.16", 2, stage.Rare, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Node(1).SetReadOnly(true)
				s.Node(1).Inject(roleQuery, 1, pgfake.Fault{Then: pgfake.Cut})
				timer := time.AfterFunc(time.Second, func() { s.Promote(s.Node(2)) })
				defer timer.Stop()
				write(s)
				s.WantExecuted(stage.Insert, "n1", "n2")
			})
		})
	}
}

// PostgreSQL 13 is asked for its role after it has refused a write. The fence may be lifted before
// the answer.
func TestWriteIsRetriedIfTheFenceIsLiftedBeforeItIsDetected(t *testing.T) {
	for after := time.Duration(0); after < 4*stage.Trip; after += stage.Trip / 4 {
		t.Run(after.String(), func(t *testing.T) {
			stage.PlayOn(t, "13.16", 2, stage.Rare, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Node(1).SetReadOnly(true)
				timer := time.AfterFunc(after, func() { s.Node(1).SetReadOnly(false) })
				defer timer.Stop()
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.WantExecuted(stage.Insert, "n1", "n1")
			})
		})
	}
}

// A trigger may make its transaction read-only. The driver cannot distinguish that from a fence,
// and retries the write once.
func TestWriteRefusedByATriggerIsRetriedOnce(t *testing.T) {
	for _, version := range []string{"15.18", "13.16"} {
		t.Run(version, func(t *testing.T) {
			stage.PlayOn(t, version, 2, stage.Rare, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Node(1).Inject(stage.Insert, 0, pgfake.Fail(fault.CodeReadOnly, "cannot execute INSERT in a read-only transaction"))
				_, err := s.DB.Exec(stage.Insert)
				s.WantCode("Exec", err, fault.CodeReadOnly)
				s.WantTried(stage.Insert, 3)
				s.WantHealthy()
			})
		})
	}
}

// A refused function leaves no effects, because its transaction is rolled back. A procedure may
// have committed something before it was refused.
func TestFunctionRefusedByAFencedPrimaryIsRetriedAndProcedureIsNot(t *testing.T) {
	const function, procedure = "SELECT add_one(1)", "CALL add(1)"
	for _, version := range []string{"15.18", "13.16"} {
		t.Run(version, func(t *testing.T) {
			stage.PlayOn(t, version, 2, stage.Rare, func(s *stage.Stage) {
				for _, n := range s.Nodes() {
					n.Handle(function, pgfake.Reply{Writes: true})
					n.Handle(procedure, pgfake.Reply{Writes: true})
				}
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Node(1).SetReadOnly(true)
				_, err := s.DB.Exec(procedure)
				s.WantCode("the procedure", err, fault.CodeReadOnly)
				timer := time.AfterFunc(time.Second, func() { s.Promote(s.Node(2)) })
				defer timer.Stop()
				s.Exec(s.Context(), s.DB, function)
				s.WantExecuted(function, "n2")
				s.Exec(s.Context(), s.DB, procedure)
				s.WantExecuted(procedure, "n2")
			})
		})
	}
}

// A restarted node counts as down until the next probe succeeds. Statements that were sent to it
// meanwhile are not aborted.
func TestWriteToARestartedNodeIsNotAborted(t *testing.T) {
	t.Parallel() // one of the slowest tests
	for after := 0 * stage.Trip; after < 20*stage.Trip; after += tier.Size(stage.Trip, stage.Trip/4) {
		t.Run(after.String(), func(t *testing.T) {
			stage.Play(t, 1, "probe_timeout=200ms&probe_interval=1h", func(s *stage.Stage) {
				s.Node(1).Inject("~^SELECT pg_catalog.pg_is_in_recovery", 0, pgfake.Fault{Delay: 150 * time.Millisecond})
				s.Node(1).Inject(stage.Insert, 0, pgfake.Fault{Delay: 300 * time.Millisecond})
				s.Node(1).Kill()
				timer := time.AfterFunc(after, s.Node(1).Start)
				defer timer.Stop()
				s.Exec(s.Context(), s.DB, stage.Insert)
			})
		})
	}
}
