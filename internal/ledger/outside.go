package ledger

import (
	"slices"

	"github.com/heliosdb/helios/internal/nodes"
	"github.com/heliosdb/helios/internal/session"
	"github.com/heliosdb/helios/router"
)

// WroteOutside records a write of a session on a connection to the primary that the driver does not own.
func (l *Ledger) WroteOutside(s *session.State) {
	if n := l.nodes.Routes().Primary; n != nil {
		l.doubtCatalogs(n)
		l.tellWrite(n, session.Token{}, true, router.Tables{})
	}
	if l.cfg.Mode == Off {
		return
	}
	for _, s := range l.withShared(s) {
		s.WroteAtUnknownLSN(true, router.Tables{})
	}
}

// Lend records that the application may write through pgx on a connection to n. It returns the sessions
// whose reads must see these writes. The caller must pass them to TakeBack.
func (l *Ledger) Lend(n *nodes.Node, s *session.State) []*session.State {
	all := l.withShared(s)
	l.relatives(n, func(o *Ledger) { all = append(all, &o.shared) })
	for _, s := range all {
		s.Lend()
	}
	return all
}

// TakeBack is the counterpart of Lend.
func (l *Ledger) TakeBack(sessions []*session.State) {
	if n := l.nodes.Routes().Primary; n != nil {
		l.doubtCatalogs(n)
	}
	for _, s := range sessions {
		s.TakeBack()
	}
}

func (l *Ledger) withShared(s *session.State) []*session.State {
	return slices.Compact([]*session.State{&l.shared, s})
}
