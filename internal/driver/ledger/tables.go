package ledger

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/router"
)

// This file decides whether a read may rely on the tables for which writes were recorded. The catalog of each
// writer must confirm them.

// writers are the other handles that have told a ledger the tables of their writes. Changes need started.mu.
type writers struct{ list atomic.Pointer[[]*Ledger] }

func (w *writers) all() []*Ledger {
	if list := w.list.Load(); list != nil {
		return *list
	}
	return nil
}

func (w *writers) add(l *Ledger) {
	if !slices.Contains(w.all(), l) {
		w.list.Store(new(append(slices.Clone(w.all()), l)))
	}
}

func (w *writers) remove(l *Ledger) {
	w.list.Store(new(slices.DeleteFunc(slices.Clone(w.all()), func(o *Ledger) bool { return o == l })))
}

// trustsTables reports whether the read stmt needs only the writes that were recorded for its tables.
func (l *Ledger) trustsTables(stmt *router.Statement) bool {
	return l.catalog.Trusts(stmt) && !slices.ContainsFunc(l.writers.all(), func(o *Ledger) bool { return !o.catalog.TrustsWrites() })
}

// CheckTables is called before a read without a session. It has the tables of earlier writes checked, if that is
// due and may let a further replica answer stmt.
func (l *Ledger) CheckTables(ctx context.Context, stmt *router.Statement) {
	check := func(o *Ledger) {
		if o.catalog.WritesAreDue() && l.cfg.Tables && stmt.Footprint.Reads.Generation != 0 && l.someReplicaLacksWrites() {
			o.catalog.CheckWrites(ctx)
		}
	}
	check(l)
	for _, o := range l.writers.all() {
		check(o)
	}
}

// someReplicaLacksWrites reports whether a replica is not known to have all writes of the shared session.
func (l *Ledger) someReplicaLacksWrites() bool {
	unlocated, lsn := l.shared.HasUnlocated(), l.shared.Token().LSN
	return slices.ContainsFunc(l.nodes.Routes().Replicas, func(n *nodes.Node) bool { return unlocated || n.Replayed() < lsn })
}

// countFor makes all writes so far count for the given tables too. Their own tables may have been wrong.
func (l *Ledger) countFor(tables router.Tables) {
	l.shared.CountFor(tables)
	l.readers(func(o *Ledger) {
		if o.shared.CountFor(tables); tables.Generation == 0 {
			o.catalog.Doubt() // the write may have run code of unknown effect
		}
	})
}

// leaveReaders is called when the catalog of l cannot confirm its writes any more.
func (l *Ledger) leaveReaders() {
	l.readers(func(o *Ledger) {
		if l.catalog.HasUncheckedWrites() {
			o.shared.CountFor(router.Tables{})
		}
		o.writers.remove(l)
	})
}

// readers calls f for the ledgers that have l among their writers.
func (l *Ledger) readers(f func(o *Ledger)) {
	started.mu.Lock()
	defer started.mu.Unlock()
	for _, o := range started.clusters {
		if slices.Contains(o.writers.all(), l) {
			f(o)
		}
	}
}
