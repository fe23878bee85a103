package listen

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// A listenConn is a connection that only listens. It does not belong to a pool. It uses pgconn only to
// connect and authenticate, as the prober does. Later calls of pgconn could leave a goroutine behind
// for 15 s when their context ends.
type listenConn struct{ pg *pgconn.PgConn }

const (
	// quietLimit is the time without a message after which a listenConn asks whether the server is
	// still there.
	quietLimit = 10 * time.Second
	// answerLimit is the time limit for the answer to that query and to LISTEN.
	answerLimit = 5 * time.Second
)

// close closes the connection without waiting for the server.
func (l *listenConn) close() {
	socket := l.pg.Conn()
	if socket.SetDeadline(time.Now().Add(10*time.Millisecond)) == nil {
		l.pg.Frontend().Send(&pgproto3.Terminate{})
		l.pg.Frontend().Flush() //nolint:errcheck // the server learns from the closed socket too
	}
	socket.Close() //nolint:errcheck // nothing is left to be sent or read
}

// interrupt ends a read that is waiting. Any goroutine may call it.
func (l *listenConn) interrupt() {
	l.pg.Conn().SetReadDeadline(time.Unix(1, 0)) //nolint:errcheck // a closed socket has no reader
}

// listen executes LISTEN for all channels, in one transaction. Notifications that arrive before its end are dropped.
func (l *listenConn) listen(ctx context.Context, channels []string) error {
	statements := make([]string, len(channels))
	for i, channel := range channels {
		statements[i] = "LISTEN " + pgx.Identifier{channel}.Sanitize()
	}
	if err := l.send(strings.Join(statements, "; ")); err != nil {
		return err
	}
	for {
		msg, err := l.receive(ctx, answerLimit)
		if _, done := msg.(*pgproto3.ReadyForQuery); done || err != nil {
			return err
		}
	}
}

// next waits for the next notification, until the connection is lost or ctx ends.
func (l *listenConn) next(ctx context.Context) (*pgproto3.NotificationResponse, error) {
	limit := quietLimit
	for {
		msg, err := l.receive(ctx, limit)
		if m, ok := msg.(*pgproto3.NotificationResponse); ok {
			return m, nil
		}
		switch {
		case err == nil:
			limit = quietLimit
		case limit == quietLimit && errors.Is(err, os.ErrDeadlineExceeded):
			limit = answerLimit
			if err := l.send(""); err != nil {
				return nil, err
			}
		default:
			return nil, err
		}
	}
}

// send sends a statement, which may be empty.
func (l *listenConn) send(sql string) error {
	l.pg.Frontend().Send(&pgproto3.Query{String: sql})
	return l.pg.Frontend().Flush()
}

// receive waits for a message until limit has passed or ctx ends. If the server sends an error, receive
// returns it as an error.
func (l *listenConn) receive(ctx context.Context, limit time.Duration) (pgproto3.BackendMessage, error) {
	l.pg.Conn().SetReadDeadline(time.Now().Add(limit)) //nolint:errcheck // a closed socket fails at its next use
	if ctx.Err() != nil {                              // this deadline may have replaced the one that interrupt() has set
		return nil, context.Cause(ctx)
	}
	msg, err := l.pg.Frontend().Receive()
	if refusal, ok := msg.(*pgproto3.ErrorResponse); ok {
		return nil, pgconn.ErrorResponseToPgError(refusal)
	}
	return msg, err
}
