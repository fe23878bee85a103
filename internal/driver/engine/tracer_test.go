package engine_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// traced contains a line for each report of a tracer: statement, node, attempts, and "failed" after
// an error.
type traced []string

func (t *traced) option() helios.ClusterOption {
	return helios.WithTracer(func(ctx context.Context, e helios.Execution) {
		text := fmt.Sprintf("%s @%s x%d", e.SQL, e.Node, e.Attempts)
		if e.Err != nil {
			text += " failed"
		}
		wrongTimes := e.Begun.IsZero() || e.Waited > e.Took
		wrongNode := e.Node != "" && (e.Reason == "" || e.Host+":5432" != e.Node || e.Port != 5432)
		if ctx == nil || wrongTimes || e.Database != "shop" || wrongNode {
			text = fmt.Sprintf("incomplete: %+v", e)
		}
		*t = append(*t, text)
	})
}

func TestTheTracerHearsOfEveryStatement(t *testing.T) {
	var got traced
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.ReadNode(s.Context(), s.DB)
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(1).Inject("UPDATE t SET x = 1", 1, pgfake.Fault{Err: &pgfake.Error{Code: "23505"}})
		if _, err := s.DB.ExecContext(s.Context(), "UPDATE t SET x = 1"); err == nil {
			s.Error("no error")
		}
		if err := helios.InTx(s.Context(), s.DB, nil, func(ctx context.Context, tx *sql.Tx) error {
			s.ReadNode(ctx, tx)
			return nil
		}); err != nil {
			s.Error(err)
		}
		s.WantError("InTx", helios.InTx(s.Context(), s.DB, nil, func(ctx context.Context, tx *sql.Tx) error {
			s.Exec(ctx, tx, stage.Insert)
			return context.Canceled
		}), context.Canceled)
	}, got.option())
	want := []string{
		stage.Where + " @n2:5432 x1", stage.Insert + " @n1:5432 x1", "UPDATE t SET x = 1 @n1:5432 x1 failed",
		stage.Where + " @n1:5432 x1", "COMMIT @n1:5432 x1", stage.Insert + " @n1:5432 x1", "ROLLBACK @n1:5432 x1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the tracer got\n%q, want\n%q", got, want)
	}
}

func TestTheTracerTellsHowLongAStatementHasWaited(t *testing.T) {
	var got []helios.Execution
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Node(1).Kill()
		time.AfterFunc(time.Second, func() { s.Promote(s.Node(2)) })
		got = nil
		s.Exec(s.Context(), s.DB, stage.Insert)
	}, helios.WithTracer(func(_ context.Context, e helios.Execution) { got = append(got, e) }))
	if len(got) != 1 || got[0].Waited < time.Second || got[0].Node != "n2:5432" || got[0].Err != nil {
		t.Errorf("after a failover the tracer got %+v, want one statement that has waited for a second", got)
	}
}

func TestTheTracerHearsOfStatementsThatWereNotSent(t *testing.T) {
	var got []helios.Execution
	stage.Play(t, 1, "failover_wait=1s", func(s *stage.Stage) {
		s.Node(1).Kill()
		_, err := s.DB.ExecContext(s.Context(), stage.Insert)
		s.WantError("Exec", err, helios.ErrNoPrimary)
	}, helios.WithTracer(func(_ context.Context, e helios.Execution) { got = append(got, e) }))
	if len(got) != 1 || !errors.Is(got[0].Err, helios.ErrNoPrimary) {
		t.Errorf("the tracer got %+v, want one statement with %v", got, helios.ErrNoPrimary)
	}
}

func TestAllTracersHearOfAStatement(t *testing.T) {
	var first, second traced
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
	}, first.option(), second.option())
	if len(first) != 1 || !slices.Equal(first, second) {
		t.Errorf("the tracers got %q and %q, want the same statement", first, second)
	}
}

func TestTheTracerGetsTheNumberOfArguments(t *testing.T) {
	var got []int
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Handle("INSERT INTO u VALUES ($1)", pgfake.Reply{Tag: "INSERT 0 1"})
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Exec(s.Context(), s.DB, "INSERT INTO u VALUES ($1)", 7)
	}, helios.WithTracer(func(_ context.Context, e helios.Execution) { got = append(got, e.Args) }))
	if !slices.Equal(got, []int{0, 1}) {
		t.Errorf("Args = %v, want 0 and 1", got)
	}
}

func TestTheTracerHearsWhichNodeRefusedAStatement(t *testing.T) {
	var got traced
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Node(1).Inject("UPDATE t SET x = 1", 1, pgfake.Fault{AtParse: true, Err: &pgfake.Error{Code: "42601"}})
		if _, err := s.DB.ExecContext(s.Context(), "UPDATE t SET x = 1"); err == nil {
			s.Error("no error")
		}
	}, got.option())
	if want := []string{"UPDATE t SET x = 1 @n1:5432 x1 failed"}; !slices.Equal(got, want) {
		t.Errorf("the tracer got %q, want %q", got, want)
	}
}

func TestWithOnOpenHearsOfTheEndOnce(t *testing.T) {
	var opened *helios.Cluster
	ends := 0
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		if opened != s.Driver || ends != 0 {
			s.Errorf("WithOnOpen got %p with %d ends, want %p with none", opened, ends, s.Driver)
		}
		s.Driver.Close()
	}, helios.WithOnOpen(func(c *helios.Cluster) func() {
		opened = c
		return func() { ends++ }
	}), helios.WithOnOpen(func(*helios.Cluster) func() { return nil }))
	if ends != 1 {
		t.Errorf("the end was reported %d times, want once", ends)
	}
}

func TestTheLogHasEveryStatementAtLevelDebug(t *testing.T) {
	var log bytes.Buffer
	var level slog.LevelVar
	logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: &level}))
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		if strings.Contains(log.String(), "msg=statement") {
			s.Errorf("at level INFO the log has statements:\n%s", log.String())
		}
		level.Set(slog.LevelDebug)
		s.Exec(s.Context(), s.DB, stage.Insert)
	}, helios.WithLogger(logger))
	if want := fmt.Sprintf("msg=statement node=n1:5432 reason=INSERT sql=%q took=", stage.Insert); strings.Count(log.String(), want) != 1 {
		t.Errorf("the log is\n%s\nwant once: %s", log.String(), want)
	}
}

func TestANilLoggerIsIgnored(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Costs(2, "a first write", func() { s.Exec(s.Context(), s.DB, stage.Insert) })
	}, helios.WithLogger(nil))
}
