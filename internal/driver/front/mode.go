package front

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// sessionTurns is the number of queries after which KeepsSessions believes in session mode.
const sessionTurns = 32

// KeepsSessions finds out whether a PgBouncer that does not tell its mode is in session mode. first has got the answer
// known, and second is another connection with the same parameters. Each query has the time limit. If err is not nil,
// second has failed and the mode is not known.
//
// The connections ask for their backends in a random order. In transaction mode, PgBouncer takes the first idle session,
// whichever client asks (find_server in objects.c). So the chance that each always gets its own is that of guessing the order.
func KeepsSessions(ctx context.Context, first, second *pgconn.PgConn, known Answer, limit time.Duration) (keeps bool, err error) {
	other, err := AskWithin(ctx, second, limit)
	if err != nil || other == known {
		return false, err
	}
	for range sessionTurns {
		conn, want := first, known
		if rand.IntN(2) == 0 {
			conn, want = second, other
		}
		if got, err := AskWithin(ctx, conn, limit); err != nil || got != want { // a client that has its own session does not wait
			return false, nil //nolint:nilerr // see above
		}
	}
	return true, nil
}

// SplittingPooler is the description of a Pooler with Splits.
const SplittingPooler = "Pgpool-II with load balancing"

// Splits reports whether conn leads to a Pgpool-II that sends reads to standbys. Pgpool-II answers the query itself
// (as version 4.3 does). For PostgreSQL it is a syntax error, which it logs.
func Splits(ctx context.Context, conn *pgconn.PgConn, limit time.Duration) (bool, error) {
	defer closeAfter(ctx, conn, limit)()
	results, err := conn.Exec(context.WithoutCancel(ctx), "PGPOOL SHOW load_balance_mode").ReadAll()
	if _, refused := errors.AsType[*pgconn.PgError](err); refused {
		return false, nil
	}
	return err == nil && len(results) == 1 && len(results[0].Rows) == 1 && slices.ContainsFunc(results[0].Rows[0], func(v []byte) bool { return string(v) == "on" }), err
}

// AskWithin is like Ask, with a time limit.
func AskWithin(ctx context.Context, conn *pgconn.PgConn, limit time.Duration) (Answer, error) {
	defer closeAfter(ctx, conn, limit)()
	return Ask(context.WithoutCancel(ctx), conn)
}

// closeAfter closes the socket of conn when ctx ends or limit has passed, unless stop is called before. With a context
// that ends, pgconn would send a cancel request.
func closeAfter(ctx context.Context, conn *pgconn.PgConn, limit time.Duration) (stop func()) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	keep := context.AfterFunc(ctx, func() { conn.Conn().Close() }) //nolint:errcheck // it is closed to end the read
	return func() {
		keep()
		cancel()
	}
}
