package engine_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// The driver does not see what the application does on the connection of pgx. So it cannot say that
// a transaction without an answer to its COMMIT had no effect.
func TestOutcomeOfATransactionWithPgxIsUnknown(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		conn := s.Session()
		defer s.Finish(conn)
		tx, err := conn.BeginTx(s.Context(), nil)
		must.OK(s.T, err)
		s.ReadNode(s.Context(), tx)
		if err := conn.Raw(func(dc any) error {
			pg, err := dc.(*helios.Conn).PgxConn(s.Context())
			if err != nil {
				return err
			}
			_, err = pg.Exec(s.Context(), stage.Insert)
			return err
		}); err != nil {
			s.Fatal(err)
		}
		s.Node(1).Inject("COMMIT", 1, stage.Cut)
		s.WantError("Commit", tx.Commit(), helios.ErrOutcomeUnknown)
	})
}

// pgxTraced notes the calls of a tracer for pgx.
type pgxTraced struct{ calls []string }

type tracedText struct{}

func (t *pgxTraced) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if conn.PgConn().PID() == 0 || conn.Config().User != "app" {
		t.calls = append(t.calls, "the connection has no process ID or no configuration")
	}
	return context.WithValue(ctx, tracedText{}, fmt.Sprint(data.SQL, data.Args))
}

func (t *pgxTraced) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryEndData) {
	t.calls = append(t.calls, fmt.Sprint(ctx.Value(tracedText{}), " ", data.CommandTag, " ", data.Err != nil))
}

func (t *pgxTraced) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	t.calls = append(t.calls, fmt.Sprint("batch of ", data.Batch.Len()))
	return ctx
}

func (t *pgxTraced) TraceBatchQuery(_ context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	t.calls = append(t.calls, fmt.Sprint(data.SQL, data.Args, " ", data.CommandTag, " ", data.Err != nil))
}

func (t *pgxTraced) TraceBatchEnd(_ context.Context, _ *pgx.Conn, data pgx.TraceBatchEndData) {
	t.calls = append(t.calls, fmt.Sprint("end of batch ", data.Err != nil))
}

func TestTracerForPgxIsCalledForEveryStatement(t *testing.T) {
	var got pgxTraced
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Handle(stage.Insert, pgfake.Reply{Tag: "INSERT 0 1"})
		s.Handle("SELECT * FROM missing", pgfake.Reply{Fault: pgfake.Fail("42P01", "no such table")})
		s.Exec(s.Context(), s.DB, stage.Insert)
		if _, err := s.DB.QueryContext(s.Context(), "SELECT * FROM missing"); err == nil {
			s.Error("no error")
		}
		if err := helios.InTx(s.Context(), s.DB, nil, func(ctx context.Context, tx *sql.Tx) error {
			s.Exec(ctx, tx, stage.Insert)
			return nil
		}); err != nil {
			s.Error(err)
		}
		dc, err := s.Engine().NewConn()
		must.OK(s.T, err)
		defer dc.Close()
		b := &pgx.Batch{}
		b.Queue(stage.Insert)
		b.Queue(stage.Insert)
		r, err := dc.SendBatch(s.Context(), b)
		must.OK(s.T, err)
		for range 2 {
			if _, err := r.EndResult(); err != nil {
				s.Error(err)
			}
		}
		if err := r.Close(); err != nil {
			s.Error(err)
		}
	}, helios.WithPgxTracer(&got))
	want := []string{
		stage.Insert + "[] INSERT 0 1 false", "SELECT * FROM missing[]  true", stage.Insert + "[] INSERT 0 1 false", "COMMIT[] COMMIT false",
		"batch of 2", stage.Insert + "[] INSERT 0 1 false", stage.Insert + "[] INSERT 0 1 false", "end of batch false",
	}
	if !slices.Equal(got.calls, want) {
		t.Errorf("the tracer got\n%q, want\n%q", got.calls, want)
	}
}
