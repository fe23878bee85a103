package front

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// sessionTurns is the number of questions after which KeepsSessions believes in session mode.
const sessionTurns = 32

// KeepsSessions finds out whether a PgBouncer that does not tell its mode is in session mode. first has got the answer
// known, and second is another connection with the same parameters. Each question has the time limit. If err is not nil,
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

// AskWithin is like Ask, but closes the socket when ctx ends or limit has passed. With a context that ends, pgconn
// would send a cancel request.
func AskWithin(ctx context.Context, conn *pgconn.PgConn, limit time.Duration) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Conn().Close() })() //nolint:errcheck // it is closed to end the read
	return Ask(context.WithoutCancel(ctx), conn)
}
