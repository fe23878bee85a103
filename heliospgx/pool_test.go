package heliospgx_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// dbtx is the interface that sqlc generates for pgx/v5, with all of its options.
type dbtx interface {
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
	Query(context.Context, string, ...any) (pgx.Rows, error)
	QueryRow(context.Context, string, ...any) pgx.Row
	CopyFrom(ctx context.Context, tableName pgx.Identifier, columnNames []string, rowSrc pgx.CopyFromSource) (int64, error)
	SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
}

var (
	_ dbtx = (*heliospgx.Pool)(nil)
	_ dbtx = (*heliospgx.Conn)(nil)
)

const insert = "INSERT INTO t VALUES (1)"

func TestReadsRunOnReplicasAndWritesOnThePrimary(t *testing.T) {
	play(t, 2, func(s *stage) {
		ctx := s.Context()
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		var name string
		if err := s.pool.QueryRow(ctx, where).Scan(&name); err != nil || name != "n2" {
			s.Errorf("QueryRow = %s, %v, want n2", name, err)
		}
		if err := s.pool.QueryRow(helios.Primary(ctx), where).Scan(&name); err != nil || name != "n1" {
			s.Errorf("QueryRow with a hint = %s, %v, want n1", name, err)
		}
		if err := s.pool.QueryRow(ctx, where, helios.OnPrimary).Scan(&name); err != nil || name != "n1" {
			s.Errorf("QueryRow with an option = %s, %v, want n1", name, err)
		}
		tag, err := s.pool.Exec(ctx, insert)
		if err != nil || tag.String() != "INSERT 0 1" || tag.RowsAffected() != 1 || !tag.Insert() {
			s.Errorf("Exec = %v, %v", tag, err)
		}
		if nodes := s.executed(insert); nodes != "n1" {
			s.Errorf("the write ran on %s, want n1", nodes)
		}
	})
}

func TestRowsAreDecodedByPgx(t *testing.T) {
	type user struct {
		ID   int64
		Name string
		Tags []string
		Note *string
	}
	play(t, 2, func(s *stage) {
		s.Handle("SELECT * FROM users", pgfake.Reply{
			Columns: []pgfake.Column{{Name: "id", OID: pgtype.Int8OID}, {Name: "name", OID: pgtype.TextOID}, {Name: "tags", OID: pgtype.TextArrayOID}, {Name: "note", OID: pgtype.TextOID}},
			Rows:    [][]any{{int64(1), "Ada", []string{"a", "b"}, nil}, {int64(2), "Grace", []string{}, "n"}},
		})
		rows, err := s.pool.Query(s.Context(), "SELECT * FROM users")
		if err != nil {
			s.Fatal(err)
		}
		users, err := pgx.CollectRows(rows, pgx.RowToStructByName[user])
		if err != nil || len(users) != 2 {
			s.Fatalf("CollectRows = %+v, %v, want two users", users, err)
		}
		if users[0].Name != "Ada" || len(users[0].Tags) != 2 || users[0].Note != nil || *users[1].Note != "n" {
			s.Errorf("CollectRows = %+v", users)
		}
		if tag := rows.CommandTag(); tag.RowsAffected() != 2 || !tag.Select() {
			s.Errorf("CommandTag() = %v, want SELECT 2", tag)
		}
	})
}

func TestQueryRowWithoutRows(t *testing.T) {
	play(t, 1, func(s *stage) {
		s.Handle("SELECT none", pgfake.Reply{Columns: []pgfake.Column{{Name: "a", OID: pgtype.Int4OID}}})
		var a int
		if err := s.pool.QueryRow(s.Context(), "SELECT none").Scan(&a); err != pgx.ErrNoRows { //nolint:errorlint // like pgx
			s.Errorf("Scan() = %v, want pgx.ErrNoRows", err)
		}
	})
}

// A transaction carries its BEGIN with the first statement, and is rolled back after an error.
func TestTransactions(t *testing.T) {
	play(t, 2, func(s *stage) {
		ctx := s.Context()
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		s.Handle("BEGIN*", pgfake.Reply{Tag: "BEGIN"})
		if n := s.trips(func() {
			if err := pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, insert)
				return err
			}); err != nil {
				s.Error(err)
			}
		}); n > 4 {
			s.Errorf("the transaction took %d round trips", n)
		}
		failure := errors.New("failure")
		if err := pgx.BeginTxFunc(ctx, s.pool, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
			var name string
			if err := tx.QueryRow(ctx, where).Scan(&name); err != nil || name != "n2" {
				s.Errorf("a read-only transaction ran on %s, %v; want n2", name, err)
			}
			return failure
		}); err != failure { //nolint:errorlint // like pgx
			s.Errorf("BeginTxFunc = %v, want %v", err, failure)
		}
		tx, err := s.pool.Begin(ctx)
		if err != nil {
			s.Fatal(err)
		}
		if err := tx.Rollback(ctx); err != nil {
			s.Error(err)
		}
		if _, err := tx.Exec(ctx, insert); err != pgx.ErrTxClosed { //nolint:errorlint // like pgx
			s.Errorf("Exec after Rollback = %v, want pgx.ErrTxClosed", err)
		}
	})
}

// code returns the SQLSTATE of an error of PostgreSQL.
func code(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pg.Code
	}
	return ""
}

// The driver finds out what became of a transaction if the answer to its COMMIT was lost.
func TestLostCommitIsResolved(t *testing.T) {
	for name, write := range map[string]func(ctx context.Context, tx pgx.Tx) error{
		"Exec": func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, insert)
			return err
		},
		"Query": func(ctx context.Context, tx pgx.Tx) error {
			rows, err := tx.Query(ctx, insert)
			rows.Close()
			return err
		},
		"SendBatch": func(ctx context.Context, tx pgx.Tx) error {
			return tx.SendBatch(ctx, batch(insert, other)).Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, func(s *stage) {
				for _, text := range []string{insert, other} {
					s.Handle(text, pgfake.Reply{Tag: "INSERT 0 1"})
				}
				s.Node(1).Inject("COMMIT", 1, pgfake.Fault{Then: pgfake.Cut})
				if err := pgx.BeginFunc(s.Context(), s.pool, func(tx pgx.Tx) error { return write(s.Context(), tx) }); err != nil {
					s.Errorf("BeginFunc = %v, want nil, because the transaction has committed", err)
				}
			})
		})
	}
}
