package page

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/heliosdb/helios/topology"
)

// An absence knows which companions do not answer while no leader reports on them.
type absence struct {
	silent atomic.Pointer[map[string]error] // nil if they were not asked
}

func (a *absence) refresh(ctx context.Context, ask func(context.Context) map[string]error) {
	silent := ask(ctx)
	a.silent.Store(&silent)
}

func (a *absence) clear() { a.silent.Store(nil) }

func (a *absence) get() map[string]error {
	if silent := a.silent.Load(); silent != nil {
		return *silent
	}
	return nil
}

// unreported returns the members from which the leader has no recent report. b may be nil.
func unreported(b *topology.Bulletin) map[string]error {
	silent := map[string]error{}
	if b == nil {
		return silent
	}
	for i := range b.Nodes {
		if n := &b.Nodes[i]; n.State == "unknown" {
			silent[n.Name] = errors.New("the leader gets no reports from it")
		}
	}
	return silent
}
