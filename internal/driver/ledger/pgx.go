package ledger

import (
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// This file records what happens on connections that pgx owns. The positions are unknown, so the next read of
// the session asks the primary.

// WroteOutside records a write of a session on n.
func (l *Ledger) WroteOutside(n *nodes.Node, s *session.State) {
	if l.cfg.Mode != Off {
		l.WroteAtUnknownLSN(n, s, pool.CommitUnknown)
	} else if s == &l.shared { // other handles may have another lsn
		l.ranUnknownCode(n)
		l.tellWrite(n, session.Token{}, true, router.Tables{})
	}
}

// LostOutside records that a session may have written on n, but has got no answer.
func (l *Ledger) LostOutside(n *nodes.Node, s *session.State) {
	if l.cfg.Mode != Off {
		l.MayHaveWritten(n, s)
	} else {
		l.noteUnflushed(n)
	}
}

// SawOutside records that a session has seen commits of others on the primary, at an unknown position.
func (l *Ledger) SawOutside(s *session.State) {
	if l.cfg.Mode != Off && l.cfg.PrimaryReads {
		s.ReadAtUnknownLSN()
	}
}
