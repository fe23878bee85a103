package pool

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Retire closes the connections of a user: idle ones at once, the others when they are released. The
// user "" means all connections, including those that are being made.
func (p *Pool) Retire(user string) {
	for i := range p.slots[:p.used.Load()] {
		s := &p.slots[i]
		p.mu.Lock()
		c := s.conn.Load()
		meant := s.state() != empty && (user == "" || c != nil && c.user == user)
		if meant {
			s.retired.Store(true)
		}
		taken := meant && s.take()
		p.mu.Unlock()
		if taken {
			p.Discard(c)
		}
	}
}

// Detach frees the slot of a lent connection, which then no longer belongs to the pool. The caller must close it.
func (p *Pool) Detach(c *Conn) {
	s := p.slotOf(c)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.freeLocked(s, busy)
	p.dialLocked()
}

// User returns the name of the role that has logged in.
func (c *Conn) User() string { return c.user }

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
