package pool

import "github.com/jackc/pgx/v5/pgconn"

// This file passes notices and errors to OnNotice and OnPgError of the configuration.

// heldBack has the notices and errors of an attempt that may still be discarded.
type heldBack struct {
	active   bool
	messages []message
}

// A message is a notice or an error of the server.
type message struct {
	fields  *pgconn.PgError
	isError bool
}

// mostHeldBack limits the memory for a statement that sends notices without end.
const mostHeldBack = 10_000

// HoldBack keeps notices and errors from the application's callbacks until Deliver is called. It drops those that
// an earlier call has kept.
func (c *Conn) HoldBack() { c.heldBack = heldBack{active: true} }

// Deliver ends the effect of HoldBack, and passes on what it has kept.
func (c *Conn) Deliver() {
	c.heldBack.active = false
	if c.heldBack.messages != nil {
		c.deliverKept()
	}
}

// HoldsBack reports whether Deliver would pass something on.
func (c *Conn) HoldsBack() bool { return len(c.heldBack.messages) > 0 }

func (c *Conn) deliverKept() {
	kept := c.heldBack.messages
	c.heldBack.messages = nil
	for _, m := range kept {
		c.tell(m)
	}
}

// tell calls the application's function for m, unless it is held back.
func (c *Conn) tell(m message) {
	switch h := &c.heldBack; {
	case m.isError && c.hooks.OnPgError == nil, !m.isError && c.hooks.OnNotice == nil:
	case h.active:
		if h.messages = append(h.messages, m); len(h.messages) > mostHeldBack {
			c.Deliver()
		}
	case !m.isError:
		c.hooks.OnNotice(c.pg, (*pgconn.Notice)(m.fields))
	case !c.hooks.OnPgError(c.pg, m.fields):
		c.DirtyLasting() // pgx closes the connection at once; the driver still needs the rest of the answer
	}
}
