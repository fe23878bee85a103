package heliospgx_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// After Release, the end of a transaction must not end the transaction of the next caller, which may
// have got the same connection.
func TestTransactionOfAReleasedConn(t *testing.T) {
	for name, end := range map[string]func(pgx.Tx, context.Context) error{"Commit": pgx.Tx.Commit, "Rollback": pgx.Tx.Rollback} {
		t.Run(name, func(t *testing.T) {
			play(t, 1, func(s *stage) {
				ctx := s.Context()
				s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
				conn, err := s.pool.Acquire(ctx)
				if err != nil {
					s.Fatal(err)
				}
				abandoned := s.write(conn)
				conn.Release()
				current := s.write(s.pool)
				if err := end(abandoned, ctx); !errors.Is(err, pgx.ErrTxClosed) {
					s.Errorf("%s after Release = %v, want pgx.ErrTxClosed", name, err)
				}
				if err := current.Commit(ctx); err != nil {
					s.Errorf("Commit of the next transaction = %v", err)
				}
			})
		})
	}
}

// write begins a transaction and writes in it.
func (s *stage) write(on interface {
	Begin(ctx context.Context) (pgx.Tx, error)
},
) pgx.Tx {
	s.Helper()
	tx, err := on.Begin(s.Context())
	if err == nil {
		_, err = tx.Exec(s.Context(), insert)
	}
	if err != nil {
		s.Fatal(err)
	}
	return tx
}

func TestInTxRunsATransactionAgainOnlyIfItHadNoEffect(t *testing.T) {
	for name, tt := range map[string]struct {
		statement string // where the fault happens
		fault     pgfake.Fault
		attempts  int
		want      error
	}{
		"a serialization failure": {insert, pgfake.Fault{Err: &pgfake.Error{Code: "40001"}}, 2, nil},
		"a refused commit":        {"COMMIT", pgfake.Fault{Err: &pgfake.Error{Code: "40001"}}, 2, nil},
		"an error of f":           {"", pgfake.Fault{}, 1, errOfF},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 1, func(s *stage) {
				s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
				s.Node(1).Inject(tt.statement, 1, tt.fault)
				attempts := 0
				err := heliospgx.InTx(s.Context(), s.pool, pgx.TxOptions{}, func(ctx context.Context, tx pgx.Tx) error {
					attempts++
					if _, err := tx.Exec(ctx, insert); err != nil {
						return err
					}
					return tt.want
				})
				if !errors.Is(err, tt.want) || attempts != tt.attempts {
					s.Errorf("InTx = %v after %d attempts, want %v after %d", err, attempts, tt.want, tt.attempts)
				}
			})
		})
	}
}

var errOfF = errors.New("error of f")

func TestATransactionWaitsWhileItsOnlyAddressLeadsToAStandby(t *testing.T) {
	for name, tt := range map[string]struct {
		wasPrimary bool
		texts      []string
	}{
		"a write":                  {true, []string{insert}},
		"a read first":             {true, []string{where, insert}},
		"a write of a new program": {false, []string{insert}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, func(s *stage) {
				pool := s.configured(s.parse("postgres://app@n1/shop?sslmode=disable"))
				defer pool.Close()
				if tt.wasPrimary {
					s.ok(pool.Ping(s.Context()))
				}
				s.Promote(s.Node(2))
				s.Node(1).Follow(s.Node(2))
				s.pass(2 * time.Second)
				defer time.AfterFunc(time.Second, func() { s.Promote(s.Node(1)) }).Stop()
				s.ok(pgx.BeginFunc(s.Context(), pool, func(tx pgx.Tx) (err error) {
					for _, text := range tt.texts {
						_, err = tx.Exec(s.Context(), text)
					}
					return err
				}))
			})
		})
	}
}
