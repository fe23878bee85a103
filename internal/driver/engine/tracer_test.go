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
		if ctx == nil || e.Begun.IsZero() || e.Waited > e.Took || e.Database != "shop" || (e.Node != "" && (e.Reason == "" || e.Host+":5432" != e.Node || e.Port != 5432)) {
			text = fmt.Sprintf("incomplete: %+v", e)
		}
		*t = append(*t, text)
	})
}

func TestTheTracerHearsOfEveryStatement(t *testing.T) {
	var got traced
	play(t, 2, rare, func(s *stage) {
		s.node(s.Context(), s.db)
		s.exec(s.Context(), s.db, insert)
		s.Node(1).Inject("UPDATE t SET x = 1", 1, pgfake.Fault{Err: &pgfake.Error{Code: "23505"}})
		if _, err := s.db.ExecContext(s.Context(), "UPDATE t SET x = 1"); err == nil {
			s.Error("no error")
		}
		if err := helios.InTx(s.Context(), s.db, nil, func(ctx context.Context, tx *sql.Tx) error {
			s.node(ctx, tx)
			return nil
		}); err != nil {
			s.Error(err)
		}
		s.wantError("InTx", helios.InTx(s.Context(), s.db, nil, func(ctx context.Context, tx *sql.Tx) error {
			s.exec(ctx, tx, insert)
			return context.Canceled
		}), context.Canceled)
	}, got.option())
	want := []string{
		where + " @n2:5432 x1", insert + " @n1:5432 x1", "UPDATE t SET x = 1 @n1:5432 x1 failed",
		where + " @n1:5432 x1", "COMMIT @n1:5432 x1", insert + " @n1:5432 x1", "ROLLBACK @n1:5432 x1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the tracer got\n%q, want\n%q", got, want)
	}
}

func TestTheTracerTellsHowLongAStatementHasWaited(t *testing.T) {
	var got []helios.Execution
	play(t, 2, "", func(s *stage) {
		s.Node(1).Kill()
		time.AfterFunc(time.Second, func() { s.Promote(s.Node(2)) })
		got = nil
		s.exec(s.Context(), s.db, insert)
	}, helios.WithTracer(func(_ context.Context, e helios.Execution) { got = append(got, e) }))
	if len(got) != 1 || got[0].Waited < time.Second || got[0].Node != "n2:5432" || got[0].Err != nil {
		t.Errorf("after a failover the tracer got %+v, want one statement that has waited for a second", got)
	}
}

func TestTheTracerHearsOfStatementsThatWereNotSent(t *testing.T) {
	var got []helios.Execution
	play(t, 1, "failover_wait=1s", func(s *stage) {
		s.Node(1).Kill()
		_, err := s.db.ExecContext(s.Context(), insert)
		s.wantError("Exec", err, helios.ErrNoPrimary)
	}, helios.WithTracer(func(_ context.Context, e helios.Execution) { got = append(got, e) }))
	if len(got) != 1 || !errors.Is(got[0].Err, helios.ErrNoPrimary) {
		t.Errorf("the tracer got %+v, want one statement with %v", got, helios.ErrNoPrimary)
	}
}

func TestAllTracersHearOfAStatement(t *testing.T) {
	var first, second traced
	play(t, 1, rare, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
	}, first.option(), second.option())
	if len(first) != 1 || !slices.Equal(first, second) {
		t.Errorf("the tracers got %q and %q, want the same statement", first, second)
	}
}

func TestTheTracerGetsTheNumberOfArguments(t *testing.T) {
	var got []int
	play(t, 1, rare, func(s *stage) {
		s.Handle("INSERT INTO u VALUES ($1)", pgfake.Reply{Tag: "INSERT 0 1"})
		s.exec(s.Context(), s.db, insert)
		s.exec(s.Context(), s.db, "INSERT INTO u VALUES ($1)", 7)
	}, helios.WithTracer(func(_ context.Context, e helios.Execution) { got = append(got, e.Args) }))
	if !slices.Equal(got, []int{0, 1}) {
		t.Errorf("Args = %v, want 0 and 1", got)
	}
}

func TestTheTracerHearsWhichNodeRefusedAStatement(t *testing.T) {
	var got traced
	play(t, 1, rare, func(s *stage) {
		s.Node(1).Inject("UPDATE t SET x = 1", 1, pgfake.Fault{AtParse: true, Err: &pgfake.Error{Code: "42601"}})
		if _, err := s.db.ExecContext(s.Context(), "UPDATE t SET x = 1"); err == nil {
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
	play(t, 1, rare, func(s *stage) {
		if opened != s.cluster || ends != 0 {
			s.Errorf("WithOnOpen got %p with %d ends, want %p with none", opened, ends, s.cluster)
		}
		s.cluster.Close()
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
	play(t, 2, "", func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		if strings.Contains(log.String(), "msg=statement") {
			s.Errorf("at level INFO the log has statements:\n%s", log.String())
		}
		level.Set(slog.LevelDebug)
		s.exec(s.Context(), s.db, insert)
	}, helios.WithLogger(logger))
	if want := fmt.Sprintf("msg=statement node=n1:5432 reason=INSERT sql=%q took=", insert); strings.Count(log.String(), want) != 1 {
		t.Errorf("the log is\n%s\nwant once: %s", log.String(), want)
	}
}

func TestANilLoggerIsIgnored(t *testing.T) {
	play(t, 1, rare, func(s *stage) {
		s.costs(2, "a first write", func() { s.exec(s.Context(), s.db, insert) })
	}, helios.WithLogger(nil))
}
