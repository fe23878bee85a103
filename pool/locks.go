package pool

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
)

// This file ends some of the state of a session that keeps advisory locks.

// ownLocksSQL has the advisory locks of the session, each with a name. The two halves of a key are classid and objid, and
// objsubid is 1 for a key of type bigint (https://www.postgresql.org/docs/current/view-pg-locks.html).
const ownLocksSQL = `(SELECT pg_catalog.concat_ws('/', classid, objid, objsubid, mode) AS name, objsubid = 1 AS whole, mode = 'ShareLock' AS shared,` +
	` classid::pg_catalog.int4 AS high, objid::pg_catalog.int4 AS low, (classid::pg_catalog.int8 << 32) | objid::pg_catalog.int8 AS key` +
	` FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid()) own`

// AdvisoryLocks returns a description of the advisory locks of the session, for UnlockExcept. It is not empty.
func (c *Conn) AdvisoryLocks(ctx context.Context) (string, error) {
	row, err := c.ask(ctx, `SELECT coalesce(pg_catalog.array_agg(name), '{}') FROM `+ownLocksSQL)
	return strings.Join(row, ""), err
}

// UnlockExcept releases the advisory locks that a result of AdvisoryLocks does not have.
func (c *Conn) UnlockExcept(ctx context.Context, locks string) error {
	if strings.ContainsAny(locks, `'\`) {
		return errors.New("the list of advisory locks is not valid")
	}
	for { // a lock that was taken several times must be released as often
		row, err := c.ask(ctx, `SELECT CASE WHEN whole AND shared THEN pg_catalog.pg_advisory_unlock_shared(key) WHEN whole THEN pg_catalog.pg_advisory_unlock(key)`+
			` WHEN shared THEN pg_catalog.pg_advisory_unlock_shared(high, low) ELSE pg_catalog.pg_advisory_unlock(high, low) END`+
			` FROM `+ownLocksSQL+` WHERE name <> ALL ('`+locks+`')`)
		if err != nil || len(row) == 0 {
			return err
		}
	}
}

// ResetExceptLocks is like Restore for an idle connection, but keeps its advisory locks and the values of sequences.
func (c *Conn) ResetExceptLocks(ctx context.Context, afterConnect func(context.Context, *pgx.Conn) error) error {
	if c.lasting {
		return errLasting
	}
	err := c.reset(ctx, strings.NewReplacer(unlockAll, "", discardSequences, "").Replace(resetSession), afterConnect)
	c.dirty = true
	return err
}
