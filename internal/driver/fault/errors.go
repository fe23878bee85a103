package fault

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/router"
)

// The sentinel errors.
var (
	ErrNoPrimary      = errors.New("no primary")
	ErrNoReplica      = errors.New("no replica")
	ErrSessionLost    = errors.New("session lost")
	ErrOutcomeUnknown = errors.New("outcome unknown")
	ErrNotCommitted   = errors.New("not committed")
	ErrWriteLost      = errors.New("acknowledged write lost in a failover")
	ErrSplitBrain     = errors.New("two primaries on one timeline")
	ErrClosed         = errors.New("cluster is closed")
)

// SafeToRetry reports whether the statement that failed with err certainly had no effect.
func SafeToRetry(err error) bool {
	if errors.Is(err, ErrNotCommitted) {
		return true
	}
	if errors.Is(err, ErrOutcomeUnknown) {
		return false
	}
	return IsUnsent(err)
}

// Unsent wraps an error that happened before any part of the statement was sent.
func Unsent(node string, err error) error { return &router.RouteError{Node: node, Err: err} }

// Sent wraps an error that happened after a part of the statement was sent.
func Sent(node string, err error) error { return &router.RouteError{Node: node, Sent: true, Err: err} }

// Unknown returns an error that wraps ErrOutcomeUnknown and the cause err.
func Unknown(node string, err error) error {
	return Sent(node, fmt.Errorf("%w: %w", ErrOutcomeUnknown, err))
}

// IsUnsent reports whether err means that nothing was sent.
func IsUnsent(err error) bool {
	route, ok := errors.AsType[*router.RouteError](err)
	return ok && !route.Sent
}

// Interrupted returns err. If ctx has ended, it adds the reason: errors.Is finds context.Canceled
// or context.DeadlineExceeded in the result, even if ctx has another cause. After a deadline,
// pgconn.Timeout returns true for the result.
func Interrupted(ctx context.Context, err error) error {
	cause := ctx.Err()
	if cause != nil && !errors.Is(err, cause) {
		err = fmt.Errorf("%w: %w", cause, err)
	}
	if errors.Is(cause, context.DeadlineExceeded) {
		return &timeoutError{err}
	}
	return err
}

// A timeoutError is an error for which pgconn.Timeout returns true.
type timeoutError struct{ error }

// Unwrap returns the wrapped error and the one that pgconn.Timeout looks for.
func (e *timeoutError) Unwrap() []error { return []error{e.error, pgconnTimeout()} }

// pgconnTimeout returns the error that pgconn.Timeout looks for. Its type is not exported.
// To get a value, pgconnTimeout lets pgconn wait on a fake connection that times out.
var pgconnTimeout = sync.OnceValue(func() error {
	conn, err := pgconn.Construct(&pgconn.HijackedConn{Conn: timeoutConn{}, Config: &pgconn.Config{
		BuildFrontend:              pgproto3.NewFrontend,
		BuildContextWatcherHandler: func(*pgconn.PgConn) ctxwatch.Handler { return nil },
	}})
	if err != nil {
		return err
	}
	return conn.WaitForNotification(expiringContext{context.Background()})
})

// timeoutConn is a connection on which every read times out.
type timeoutConn struct{ net.Conn }

// Read implements net.Conn.
func (timeoutConn) Read([]byte) (int, error) { return 0, os.ErrDeadlineExceeded }

// expiringContext is not done, but its Err returns DeadlineExceeded. pgconn therefore starts to
// wait, and then reports a timeout.
type expiringContext struct{ context.Context } //nolint:containedctx // it is a context itself

// Err implements context.Context.
func (expiringContext) Err() error { return context.DeadlineExceeded }
