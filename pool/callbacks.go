package pool

import "github.com/jackc/pgx/v5/pgconn"

// Callbacks passes the notices and errors of a connection to OnNotice and OnPgError of its configuration. It can hold back
// those of an attempt that may still be discarded. It belongs to the holder of the connection.
type Callbacks struct {
	conn    *Conn
	holding bool
	kept    []message
}

// A message is a notice or an error of the server.
type message struct {
	fields  *pgconn.PgError
	isError bool
}

// mostHeldBack limits the memory for a statement that sends notices without end.
const mostHeldBack = 10_000

// HoldBack keeps notices and errors from the application until Deliver is called. It drops those that an earlier call has kept.
func (b *Callbacks) HoldBack() { b.holding, b.kept = true, nil }

// Deliver ends the effect of HoldBack, and passes on what it has kept.
func (b *Callbacks) Deliver() {
	kept := b.kept
	b.holding, b.kept = false, nil
	for _, m := range kept {
		b.tell(m)
	}
}

// HoldsBack reports whether Deliver would pass something on.
func (b *Callbacks) HoldsBack() bool { return len(b.kept) > 0 }

// tell calls the application's function for m, unless it is held back.
func (b *Callbacks) tell(m message) {
	switch c := b.conn; {
	case m.isError && c.hooks.OnPgError == nil, !m.isError && c.hooks.OnNotice == nil:
	case b.holding:
		b.kept = append(b.kept, m)
		if len(b.kept) > mostHeldBack {
			b.Deliver()
		}
	case !m.isError:
		c.hooks.OnNotice(c.pg, (*pgconn.Notice)(m.fields))
	case !c.hooks.OnPgError(c.pg, m.fields):
		c.DirtyLasting() // pgx closes the connection at once; the driver still needs the rest of the answer
	}
}
