package nodes

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/pool"
)

// This file replaces connections whose role has ended. PostgreSQL lets a session continue after DROP ROLE, without
// its privileges. A service such as Vault drops a role some time after it has issued the next one.

// Denied reports whether err, which may be nil, is one that statements get after their role has ended. It is
// worth a call of RoleEnded.
func (n *Node) Denied(err *pgconn.PgError) bool {
	switch {
	case err == nil:
		return false
	case err.Code == fault.CodeDenied, err.Routine == "GetUserNameFromId": // the second is for current_user and the like (miscinit.c)
		return true
	default:
		// search_path skips schemas without USAGE (namespace.c), so tables, functions and schemas seem to be missing.
		// Other programs have these errors too, so they count only if roles can change.
		return n.set.cfg.BeforeConnect != nil && (err.Code == "42P01" || err.Code == "42883" || err.Code == "3F000")
	}
}

// RoleEnded asks whether the role of conn has ended. If so, the pools of all nodes replace the connections of this
// role. It rolls back a failed transaction.
func (n *Node) RoleEnded(ctx context.Context, conn *pool.Conn) bool {
	if !conn.RoleEnded(ctx, n.set.cfg.BeforeConnect != nil) { // only this function can replace a role that has expired
		return false
	}
	n.set.cfg.Log.InfoContext(ctx, "role was dropped or has expired: replacing its connections", "node", n.name, "user", conn.User())
	n.set.Retire(conn.User())
	return true
}

// GiveBackDenied is like GiveBack, after an error for which Denied returns true. It calls RoleEnded in the background.
func (n *Node) GiveBackDenied(conn *pool.Conn, hints *Hints) {
	used := hints != nil
	if !n.set.Go(func() {
		ctx, cancel := n.set.ProbeContext()
		defer cancel()
		n.RoleEnded(ctx, conn)
		n.giveBack(conn, nil, used)
	}) {
		n.Discard(conn)
	}
}
