package pool

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/driver/safecancel"
	"github.com/heliosdb/helios/internal/wait"
)

// resetSession resets the session's state, but keeps prepared statements. It does what DISCARD
// ALL does (discard.c), without DEALLOCATE ALL and DISCARD PLANS. Unlike DISCARD ALL, it may run
// in a transaction block.
const resetSession = `RESET SESSION AUTHORIZATION; RESET ROLE; RESET ALL; CLOSE ALL; UNLISTEN *;` + unlockAll + ` DISCARD TEMP` + discardSequences

const (
	unlockAll        = ` SELECT pg_catalog.pg_advisory_unlock_all();`
	discardSequences = `; DISCARD SEQUENCES`
)

// lookFurther is sent after resetSession if the session has executed code whose effects the driver
// does not know, such as a function of the application. It sets a new seed for random(). It also
// finds out whether the session may have state of two kinds that DISCARD ALL keeps:
//   - Connections of dblink, if the database has this extension. The answer is the schema of
//     dblink.
//   - A replication origin, if the user may set one up. On PostgreSQL 13 every user has the
//     privilege for the function, but the function accepts only superusers
//     (replorigin_check_prerequisites in origin.c).
//
// Other state stays, because no query finds it: a backup in progress, and a loaded library.
const lookFurther = `; SELECT pg_catalog.setseed(pg_catalog.hashtextextended(pg_catalog.gen_random_uuid()::pg_catalog.text, 0) / 9223372036854775808.0),` +
	` (SELECT extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension WHERE extname = 'dblink'),` +
	` pg_catalog.has_function_privilege('pg_catalog.pg_replication_origin_session_reset()', 'EXECUTE')` +
	` AND (pg_catalog.current_setting('is_superuser') = 'on' OR pg_catalog.current_setting('server_version_num')::pg_catalog.int4 >= 140000)`

// otherLanguages is a further column of lookFurther. It is true if the database has a language like PL/Perl.
const otherLanguages = `, EXISTS (SELECT FROM pg_catalog.pg_language WHERE lanispl AND lanname <> 'plpgsql')`

// mayHaveVariables is true if a function in such a language may have left variables, which only the end of the session
// removes. PL/Perl, PL/Tcl and PLV8 define their parameters when a session loads them (_PG_init in plperl.c,
// pltcl.c and plv8.cc). PL/Python shares data through GD, SD and global names
// (https://www.postgresql.org/docs/current/plpython-sharing.html).
const mayHaveVariables = `SELECT EXISTS (SELECT FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_language l ON l.oid = prolang` +
	` WHERE p.oid >= 16384 AND provolatile <> 'i' AND lanispl AND lanname <> 'plpgsql' AND CASE` +
	` WHEN lanname LIKE 'plperl%' THEN pg_catalog.current_setting('plperl.use_strict', true) IS NOT NULL` +
	` WHEN lanname LIKE 'pltcl%' THEN pg_catalog.current_setting('pltcl.start_proc', true) IS NOT NULL` +
	` WHEN lanname = 'plv8' THEN pg_catalog.current_setting('plv8.start_proc', true) IS NOT NULL` +
	` WHEN lanname LIKE 'plpython%' THEN prosrc ~ $$\m(GD|SD|global)\M$$ ELSE true END)`

// closeLinks closes the connections that dblink keeps in the session. %[1]s is the schema of
// dblink. The unnamed connection is closed separately, because dblink_get_connections does not
// return it. If it does not exist, dblink_disconnect fails, and the error is ignored.
const closeLinks = `DO $helios$ BEGIN` +
	` PERFORM %[1]s.dblink_disconnect(link) FROM pg_catalog.unnest(%[1]s.dblink_get_connections()) link;` +
	` PERFORM %[1]s.dblink_disconnect();` +
	` EXCEPTION WHEN connection_does_not_exist OR insufficient_privilege THEN NULL; END $helios$`

// resetOrigin ends the use of a replication origin.
const resetOrigin = `SELECT pg_catalog.pg_replication_origin_session_reset() WHERE pg_catalog.pg_replication_origin_session_is_setup()`

// errLasting is the reason to close a connection instead of resetting it.
var errLasting = errors.New("the session has state that cannot be reset")

// drainLimit is the time limit for the remaining answers after a cancel request.
const drainLimit = 2 * time.Second

// cancelAgain is the time until the second cancel request. The time doubles with each further
// request, until drainLimit ends.
const cancelAgain = 100 * time.Millisecond

// Restore prepares the connection for another session. It cancels a running statement, reads the
// remaining answers, ends an open transaction and resets the session's state. If it fails, the
// connection cannot be used any more. afterConnect, which may be nil, prepares the session after
// a reset.
func (c *Conn) Restore(ctx context.Context, afterConnect func(context.Context, *pgx.Conn) error) error {
	if err := c.Settle(ctx); err != nil {
		return err
	}
	if err := c.TakeBack(ctx); err != nil {
		return err
	}
	if err := c.rollback(ctx); err != nil {
		return err
	}
	switch {
	case !c.dirty:
		return nil
	case c.lasting, c.pooled && c.deallocates:
		return errLasting
	case c.pooled: // a reset may reach any session of the server
		c.dirty, c.opaque, c.unknown = false, false, false
		return nil
	case c.KeepsSequences:
		return c.reset(ctx, strings.TrimSuffix(resetSession, discardSequences), afterConnect)
	}
	return c.reset(ctx, resetSession, afterConnect)
}

// reset ends the session's state with the given text, and prepares the session again.
func (c *Conn) reset(ctx context.Context, text string, afterConnect func(context.Context, *pgx.Conn) error) error {
	if err := c.resetState(ctx, text); err != nil {
		return err
	}
	c.dropNotifications()
	if c.afterReset != nil {
		if err := c.Use(ctx, func(ctx context.Context, conn *pgx.Conn) error { return c.afterReset(ctx, conn.PgConn()) }); err != nil {
			return fmt.Errorf("after-connect hook: %w", err)
		}
	}
	if err := c.prepareSession(ctx, afterConnect); err != nil {
		return err
	}
	c.dirty, c.deallocates, c.opaque, c.unknown = false, false, false, false
	return nil
}

// rollback ends an open transaction.
func (c *Conn) rollback(ctx context.Context) error {
	if c.txStatus == 'I' {
		return nil
	}
	c.NewCall().End = HelperRollback
	return c.run(ctx)
}

// resetState resets the session's state.
func (c *Conn) resetState(ctx context.Context, reset string) error {
	if c.AvoidSerializable {
		reset = helperSQL[helperReadCommitted] + "; " + reset
	}
	var err error
	if c.opaque {
		err = c.resetOpaque(ctx, reset)
	} else {
		err = c.runText(ctx, reset)
	}
	if err != nil || !c.deallocates {
		return err
	}
	c.ForgetAll()
	*c.TypeMap() = *pgtype.NewMap() // the session may have changed the type map through Pgx
	return c.Use(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.DeallocateAll(ctx) // pgx clears its own cache too
	})
}

// resetOpaque executes reset, and also resets state that unknown code may have left.
func (c *Conn) resetOpaque(ctx context.Context, reset string) error {
	reset += lookFurther
	if c.unknown {
		reset += otherLanguages
	}
	row, err := c.ask(ctx, reset)
	switch {
	case err != nil:
		return err
	case len(row) < 3:
		return fmt.Errorf("the server answered the reset of a session with %q", row)
	}
	if len(row) > 3 && row[3] == "t" && c.mayBeTrue(ctx, mayHaveVariables) {
		return errLasting
	}
	if schema := row[1]; schema != "" {
		if err := c.runText(ctx, fmt.Sprintf(closeLinks, schema)); err != nil && !refusesDo(err) {
			return err
		}
	}
	if row[2] == "t" {
		return c.runText(ctx, resetOrigin)
	}
	return nil
}

// refusesDo reports whether the server refuses a DO because the user may not use PL/pgSQL, or
// because the database does not have it. The driver then keeps the connection. If it closed the
// connection, a program would need a new one after each call of a function.
func refusesDo(err error) bool {
	answer, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (answer.Code == "42501" || answer.Code == "42704") // insufficient_privilege, undefined_object
}

// Settle cancels a statement that was interrupted, and reads the remaining answers. It does
// nothing if there are none.
func (c *Conn) Settle(ctx context.Context) error {
	if c.owed == 0 {
		return nil
	}
	if c.broken.Load() {
		return errors.New("the connection is closed")
	}
	ctx, cancel := context.WithTimeoutCause(ctx, drainLimit,
		fmt.Errorf("the server did not answer a cancel request within %v", drainLimit))
	defer cancel()
	if err := c.cancelRunning(ctx); err != nil {
		return err
	}
	// The cancel signal may arrive after the statement's end, and could then cancel the next
	// statement. The server handles the signal before it reads another message, so an empty round
	// trip is enough to prevent that.
	c.NewCall()
	if err := c.Send(ctx); err != nil {
		return err
	}
	return c.Drain(ctx)
}

// cancelRunning sends cancel requests until all answers have arrived. One request may not be
// enough: the server ignores it if it has not read the statement yet. That happens if the server
// is busy, or if the request, which has its own connection, is faster than the statement.
func (c *Conn) cancelRunning(ctx context.Context) error {
	if c.call.CommitsNothing {
		ctx = safecancel.Unchecked(ctx)
	}
	for requests := 0; ; requests++ {
		refusal := c.pg.CancelRequest(ctx)
		if refusal != nil && !errors.Is(refusal, safecancel.ErrCommitting) {
			return fmt.Errorf("cancel request: %s", strings.ReplaceAll(refusal.Error(), "\n", " "))
		}
		pause := wait.Backoff{First: cancelAgain, Longest: drainLimit}.After(requests)
		err := c.drainFor(ctx, pause)
		_, early := errors.AsType[*InterruptedError](err)
		switch {
		case early && refusal != nil && (ctx.Err() != nil || pause >= drainLimit/8):
			return c.awaitCommit(ctx)
		case !early || ctx.Err() != nil:
			return err
		}
	}
}

// awaitCommit reads the answers of a call that must not be cancelled. If ctx ends first, it returns
// safecancel.ErrCommitting, and may be called again.
func (c *Conn) awaitCommit(ctx context.Context) error {
	err := c.drainFor(ctx, drainLimit)
	if _, early := errors.AsType[*InterruptedError](err); early {
		return safecancel.ErrCommitting
	}
	return err
}

// drainFor is Drain with a time limit. After an *InterruptedError it may be called again.
func (c *Conn) drainFor(ctx context.Context, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	c.watch.arm(ctx, c.socket)
	return c.Drain(ctx)
}

// runText executes text by the simple protocol.
func (c *Conn) runText(ctx context.Context, text string) error {
	c.NewCall().Text = text
	return c.run(ctx)
}

// AskRows executes text by the simple protocol and returns the rows of all its results. NULL becomes an empty string.
func (c *Conn) AskRows(ctx context.Context, text string) (rows [][]string, err error) {
	c.NewCall().Text = text
	if err := c.Send(ctx); err != nil {
		return nil, err
	}
	for {
		switch event, err := c.Next(ctx); {
		case err != nil:
			return nil, err
		case event == EventRow:
			row := make([]string, len(c.row))
			for i, column := range c.row {
				row[i] = string(column)
			}
			rows = append(rows, row)
		case event == EventEnd && c.call.Err != nil:
			return nil, c.call.Err
		case event == EventEnd:
			return rows, nil
		}
	}
}

// ask is like AskRows, but returns only the last row.
func (c *Conn) ask(ctx context.Context, text string) (row []string, err error) {
	rows, err := c.AskRows(ctx, text)
	if len(rows) == 0 {
		return nil, err
	}
	return rows[len(rows)-1], nil
}

// mayBeTrue executes a query for one boolean. Without an answer, the result is true.
func (c *Conn) mayBeTrue(ctx context.Context, text string) bool {
	row, err := c.ask(ctx, front.ReadCommitted+text)
	return err != nil || len(row) != 1 || row[0] != "f"
}

// run sends the call and reads it to its end. It returns the server's error, if there is one.
func (c *Conn) run(ctx context.Context) error {
	if err := c.Send(ctx); err != nil {
		return err
	}
	if err := c.Drain(ctx); err != nil {
		return err
	}
	if err := c.call.Err; err != nil {
		return err
	}
	return nil
}

// RoleEnded asks whether the role of the session was dropped. If orExpired is set, it also reports a role
// that has lost the right to log in since the connection was made. It rolls back a failed transaction. It returns
// false if it cannot ask.
func (c *Conn) RoleEnded(ctx context.Context, orExpired bool) bool {
	if !c.Idle() || c.Broken() || c.TakeBack(ctx) != nil {
		return false
	}
	text := fmt.Sprintf("SELECT session_user, (SELECT NOT rolcanlogin OR rolvaliduntil BETWEEN pg_catalog.now() - '%d ms'::pg_catalog.interval AND pg_catalog.now()"+
		" FROM pg_catalog.pg_roles WHERE rolname = session_user)", time.Since(c.born).Milliseconds())
	if c.txStatus == 'E' {
		text = "ROLLBACK; " + text
	}
	row, err := c.ask(ctx, text)
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refused.Routine == "GetUserNameFromId" // session_user fails with "invalid role OID" (miscinit.c)
	}
	return orExpired && len(row) == 2 && row[1] == "t"
}
