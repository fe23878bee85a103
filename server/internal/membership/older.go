package membership

import (
	"context"
	"slices"
	"sync"
	"time"
)

// An olderCheck remembers the last result of [Keeper.HasOlderMember], so that clients without the
// token cannot make the companion call the others all the time.
type olderCheck struct {
	mu    sync.Mutex
	found bool
	until time.Time
}

// HasOlderMember reports whether a companion of the cluster runs a release that does not show the
// token in every call. This is the case during an upgrade.
func (k *Keeper) HasOlderMember(ctx context.Context) bool {
	k.older.mu.Lock()
	known, found := time.Now().Before(k.older.until), k.older.found
	k.older.mu.Unlock()
	if known {
		return found
	}
	found = slices.ContainsFunc(k.AskAll(ctx, Hello{}, Answer.IsOlder), Answer.IsOlder)
	if ctx.Err() == nil {
		k.older.mu.Lock()
		defer k.older.mu.Unlock()
		k.older.found, k.older.until = found, time.Now().Add(100*time.Millisecond)
	}
	return found
}
