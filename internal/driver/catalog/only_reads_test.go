package catalog_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// A readOnlyProgram runs on the primary, and cannot write.
type readOnlyProgram struct {
	how   func(ctx context.Context, s *stage.Stage, texts []string) error
	texts []string
}

var readOnlyPrograms = map[string]readOnlyProgram{
	"a stable function":     {onConn, []string{"SELECT price()"}},
	"a text of two reads":   {onConn, []string{"SELECT price(); " + stage.Where}},
	"a batch":               {inBatch, []string{"SELECT price()", stage.Where}},
	"a cursor":              {withOptions(&sql.TxOptions{ReadOnly: true}), []string{"DECLARE c CURSOR FOR SELECT 1", "FETCH 1 FROM c", "CLOSE c"}},
	"savepoints":            {withOptions(&sql.TxOptions{ReadOnly: true}), []string{stage.Where, "SAVEPOINT a", "ROLLBACK TO a", "RELEASE a"}},
	"a level of its own":    {withOptions(&sql.TxOptions{ReadOnly: true}), []string{"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", stage.Where}},
	"a serializable one":    {withOptions(&sql.TxOptions{ReadOnly: true, Isolation: sql.LevelSerializable}), []string{"SELECT price()"}},
	"read-only by SET":      {withOptions(nil), []string{"SET TRANSACTION READ ONLY", "SELECT price()"}},
	"read-only by BEGIN":    {onConn, []string{"BEGIN READ ONLY", "SELECT price()", "COMMIT"}},
	"a block of only reads": {onConn, []string{"BEGIN", stage.Where, "COMMIT"}},
}

func execAll(ctx context.Context, on stage.Queryer, texts []string) error {
	for _, text := range texts {
		if _, err := on.ExecContext(ctx, text); err != nil {
			return err
		}
	}
	return nil
}

func onConn(ctx context.Context, s *stage.Stage, texts []string) error {
	conn := s.Session()
	defer s.Finish(conn)
	return execAll(ctx, conn, texts)
}

func withOptions(options *sql.TxOptions) func(context.Context, *stage.Stage, []string) error {
	return func(ctx context.Context, s *stage.Stage, texts []string) error {
		tx, err := s.DB.BeginTx(ctx, options)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := execAll(ctx, tx, texts); err != nil {
			return err
		}
		return tx.Commit()
	}
}

func inBatch(ctx context.Context, s *stage.Stage, texts []string) error {
	pool, err := heliospgx.FromDB(s.DB)
	if err != nil {
		return err
	}
	var batch pgx.Batch
	for _, text := range texts {
		batch.Queue(text)
	}
	return pool.SendBatch(ctx, &batch).Close()
}

func playPrograms(t *testing.T, f func(s *stage.Stage)) {
	t.Helper()
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Handle("FETCH *", pgfake.Row(1))
		learnPrice(s)
		f(s)
	})
}

func TestAProgramThatOnlyReadsLosesNoWrite(t *testing.T) {
	for name, p := range readOnlyPrograms {
		t.Run(name, func(t *testing.T) {
			playPrograms(t, func(s *stage.Stage) {
				s.Node(2).StopReplay()
				s.CommitElsewhere()
				if err := p.how(helios.Primary(s.Context()), s, p.texts); err != nil {
					s.Fatal(err)
				}
				s.ReadNode(s.Context(), s.DB)
				stage.TakeOver(s)
				s.Pass(2 * time.Second)
				s.ReadNode(s.Context(), s.DB)
			})
		})
	}
}

func TestTheOutcomeOfAProgramThatOnlyReadsIsKnown(t *testing.T) {
	for name, p := range readOnlyPrograms {
		for _, cut := range append(strings.Split(strings.Join(p.texts, "; "), "; "), "COMMIT") {
			t.Run(name+"/"+cut, func(t *testing.T) {
				playPrograms(t, func(s *stage.Stage) {
					s.Node(1).Inject(cut, 1, stage.Cut)
					if err := p.how(helios.Primary(s.Context()), s, p.texts); errors.Is(err, helios.ErrOutcomeUnknown) {
						s.Error(err)
					}
				})
			})
		}
	}
}
