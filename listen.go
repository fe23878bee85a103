package helios

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/pool"
)

// A Notification is a message that [Listen] has received. If Missed is set, it stands for messages
// that may have been missed.
type Notification struct {
	Channel string
	Payload string // "" if it has none
	PID     uint32 // process ID of the server session that sent it

	// Missed means that notifications may have been sent before this moment and were not received.
	// Payload and PID are empty. Later notifications are received, until Missed is set again.
	Missed bool
}

// Listen calls handler for every notification that is sent to channel with NOTIFY or pg_notify, in
// order and one at a time. It blocks until ctx ends, handler returns an error, or db is closed. Then it
// returns the error of ctx, that of handler, or [ErrClosed].
//
// PostgreSQL delivers notifications only to clients that are connected. So the first call of handler
// has Missed set, and so has the first call after each interruption, such as a failover. The handler
// should then read from the tables what the notifications would have told it.
//
// The context of handler sends its reads to the primary. A replica may not yet have replayed the
// transaction that sent the notification.
//
// Listen uses a connection of its own to the primary, which does not count for pool_max_conns. If
// Listen cannot begin within failover_wait, it returns an error. Once it has begun, it connects again
// after every interruption.
//
// The name of the channel is case-sensitive, as in pg_notify: LISTEN News and NOTIFY News mean the
// channel "news".
func Listen(ctx context.Context, db *sql.DB, channel string, handler func(ctx context.Context, n Notification) error) error {
	if err := checkChannel(channel); err != nil {
		return err
	}
	c, err := ClusterOf(db)
	if err != nil {
		return err
	}
	if c.config.replicasOnly() {
		return fmt.Errorf("helios: cannot listen with %s=%v: only the primary sends notifications", sessionAttrsKey, c.config.TargetSessionAttrs)
	}
	if err := c.start(); err != nil {
		return unsent("", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer context.AfterFunc(c.ended, func() { cancel(ErrClosed) })()

	l := &subscription{cluster: c, channel: channel, received: make(chan Notification)}
	var ended error
	if !c.inBackground(func() {
		defer close(l.received)
		ended = l.run(ctx)
	}) {
		return unsent("", ErrClosed)
	}
	defer func() {
		cancel(nil)
		for range l.received { // until run has returned
		}
	}()
	for n := range l.received {
		if err := handler(Primary(ctx), n); err != nil {
			return err
		}
	}
	return ended
}

// longestChannel is the length in bytes to which PostgreSQL truncates identifiers.
const longestChannel = 63

// checkChannel reports why channel cannot be the name of a channel.
func checkChannel(channel string) error {
	switch {
	case channel == "":
		return errors.New("helios: cannot listen: the name of the channel is empty")
	case len(channel) > longestChannel:
		return fmt.Errorf("helios: cannot listen: the name of channel %q has %d bytes, but PostgreSQL allows %d", channel, len(channel), longestChannel)
	case strings.ContainsRune(channel, 0):
		return fmt.Errorf("helios: cannot listen: the name of channel %q has a zero byte", channel)
	default:
		return nil
	}
}

// A subscription is one call of Listen. Its methods run in one goroutine of the cluster.
type subscription struct {
	cluster  *Cluster
	channel  string
	received chan Notification // read by the goroutine that calls the handler

	begun  bool          // whether LISTEN has ever succeeded
	since  time.Time     // when the last connection was lost, or Listen was called
	warned bool          // whether a warning about this lost connection was logged
	pause  time.Duration // before the next attempt to connect
}

// run listens until ctx ends, on one connection after the other. As long as no LISTEN has succeeded,
// run also ends after failover_wait, or earlier if every further attempt would fail too.
func (l *subscription) run(ctx context.Context) error {
	c := l.cluster
	l.since = c.now()
	for {
		r := c.routes.Load()
		final, err := l.follow(ctx)
		gap := c.now().Sub(l.since)
		switch {
		case errors.Is(context.Cause(ctx), ErrClosed):
			return unsent("", ErrClosed)
		case ctx.Err() != nil && l.begun:
			return ctx.Err()
		case ctx.Err() != nil:
			return interrupted(ctx, err)
		case !l.begun && (final || gap >= c.config.FailoverWait):
			return err
		case gap >= longestPause && !l.warned:
			l.warned = true
			c.log.WarnContext(ctx, "no connection for notifications", "channel", l.channel, "since", l.since, "error", err)
		}
		l.rest(ctx, r)
	}
}

// rest pauses before the next attempt, at most until there are newer routes than r.
func (l *subscription) rest(ctx context.Context, r *routes) {
	timer := time.NewTimer(l.pause)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-r.replaced:
	case <-ctx.Done():
	}
	l.pause = min(max(shortestPause, 2*l.pause), longestPause)
}

// follow listens on the primary until the connection is lost, another node is the primary, or ctx
// ends. final is true if LISTEN did not succeed and every further attempt would fail too.
func (l *subscription) follow(ctx context.Context) (final bool, err error) {
	c := l.cluster
	n, err := c.awaitPrimary(ctx)
	if err != nil {
		return true, err
	}
	defer c.prober.Kick(n.name) // the event that ended the connection may have changed the state of the node

	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	watching.Go(func() { leave(c.awaitSuccessor(ctx, n)) })

	conn, err := c.dialListener(ctx, n)
	if err != nil {
		return turnsAway(err) != nil, unsent(n.name, err)
	}
	defer conn.close()
	defer context.AfterFunc(ctx, conn.interrupt)()
	if err := conn.listen(ctx, l.channel); err != nil {
		return turnsAway(err) != nil && connectCode(err) != codeReadOnly, unsent(n.name, fmt.Errorf("LISTEN: %w", err))
	}
	l.begun, l.warned = true, false
	begun := c.now()
	err = l.receive(ctx, conn)
	l.since = c.now()
	if l.since.Sub(begun) >= longestPause {
		l.pause = 0
	}
	return false, unsent(n.name, err)
}

// receive passes on all notifications that arrive on conn. It returns when the connection is lost or
// ctx ends.
func (l *subscription) receive(ctx context.Context, conn *listenConn) error {
	next := Notification{Channel: l.channel, Missed: true}
	for {
		select {
		case l.received <- next:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		m, err := conn.next(ctx)
		if err != nil {
			return err
		}
		next = Notification{Channel: m.Channel, Payload: m.Payload, PID: m.PID}
	}
}

// awaitSuccessor waits for a reason to leave n, and returns it: another node is the primary, or n was
// removed from the cluster. While there is no primary, n may still become the primary again.
func (c *Cluster) awaitSuccessor(ctx context.Context, n *node) error {
	for {
		r := c.routes.Load()
		switch {
		case r.primary != nil && r.primary != n:
			return fmt.Errorf("node %s is the primary now", r.primary.name)
		case r.byName[n.name] != n:
			return errors.New("the node was removed from the cluster")
		}
		select {
		case <-r.replaced:
		case <-ctx.Done():
			return nil
		}
	}
}

// A listenConn is a connection that only listens. It does not belong to a pool. It uses pgconn only to
// connect and authenticate, as the prober does. Later calls of pgconn could leave a goroutine behind
// for 15 s when their context ends.
type listenConn struct{ pg *pgconn.PgConn }

const (
	// quietLimit is the time without a message after which a listenConn asks whether the server is
	// still there.
	quietLimit = 10 * time.Second
	// answerLimit is the time limit for the answer to that question and to LISTEN.
	answerLimit = 5 * time.Second
)

// dialListener makes a connection to n.
func (c *Cluster) dialListener(ctx context.Context, n *node) (*listenConn, error) {
	limit := cmp.Or(n.config.ConnectTimeout, dialTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("no connection within %v", limit))
	defer cancel()
	config, err := c.extras.nextConfig(ctx, n.config)
	if err == nil {
		config.RuntimeParams["statement_timeout"] = "0" // LISTEN takes long if many notifications are stored
		refuseUnconfirmed(&config.Config)
		var pg *pgconn.PgConn
		if pg, err = pgconn.ConnectConfig(ctx, &config.Config); err == nil {
			return &listenConn{pg}, nil
		}
	}
	if ctx.Err() != nil {
		err = fmt.Errorf("%w: %w", context.Cause(ctx), err)
	}
	return nil, &pool.DialError{Node: n.name, Err: err}
}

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

// listen executes LISTEN. Notifications that arrive before its end are dropped.
func (l *listenConn) listen(ctx context.Context, channel string) error {
	if err := l.send("LISTEN " + pgx.Identifier{channel}.Sanitize()); err != nil {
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
