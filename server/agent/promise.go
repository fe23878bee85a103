package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/diskwatch"
	"github.com/heliosdb/helios/wal"
)

// A promise is the state of an agent that must survive a crash.
type promise struct {
	Sealed       failover.Epoch `json:"sealed"`          // WAL, confirmations and leases of older epochs are no longer accepted
	Epoch        failover.Epoch `json:"epoch"`           // the newest known epoch
	Primary      string         `json:"primary"`         // primary of Epoch, or the previous primary if Epoch has none yet
	PrimaryEpoch failover.Epoch `json:"reign"`           // the newest epoch of which this node was the primary
	WALEpoch     failover.Epoch `json:"taken"`           // the newest epoch in which WAL may have been written or received; stored before the first byte of this WAL
	ForeignWAL   bool           `json:"astray"`          // the data comes from a primary that never became ready, whatever WALEpoch says
	CloneWanted  bool           `json:"clone,omitempty"` // an operator wants the data directory cloned again
	CloneForced  bool           `json:"force,omitempty"` // the operator wants that even if the node is ahead of the primary

	// CatchUp is the end of the primary's WAL when clone_command made a copy, until the copy has this WAL.
	CatchUp wal.Position `json:"catch_up,omitzero"`
}

// newest returns the highest known epoch.
func (p promise) newest() failover.Epoch { return max(p.Sealed, p.Epoch) }

// promises stores a promise on disk. It is safe for concurrent use. Only a change waits for the disk.
type promises struct {
	path   string
	now    atomic.Pointer[promise] // as it is on disk
	mu     sync.Mutex              // held during a change
	writes durable.Calls
}

const promiseFile = "agent.json"

// openPromises reads the stored promise.
func openPromises(dir string) (*promises, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("agent: state directory: %w", err)
	}
	p := &promises{path: filepath.Join(dir, promiseFile)}
	stored := new(promise)
	p.now.Store(stored)
	text, err := os.ReadFile(p.path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return p, nil
	case err != nil:
		return nil, fmt.Errorf("agent: %w", err)
	}
	if err := json.Unmarshal(text, stored); err != nil {
		return nil, fmt.Errorf("agent: %s: %w", p.path, err)
	}
	return p, nil
}

func (p *promises) get() promise { return *p.now.Load() }

// checkDisk returns an error if an earlier change still waits for a disk that hangs. Further callers would only pile up.
func (p *promises) checkDisk() error {
	if p.writes.Waiting() >= diskwatch.ShortestStall {
		return fmt.Errorf("agent: the disk of %s hangs", p.path)
	}
	return nil
}

// change edits the promise. When it returns without an error, the result is on disk.
func (p *promises) change(edit func(*promise)) error {
	if err := p.checkDisk(); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	next := p.get()
	edit(&next)
	if next == p.get() {
		return nil
	}
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := p.writes.Do(func() error { return durable.Replace(p.path, append(text, '\n'), 0o600) }); err != nil {
		return fmt.Errorf("agent: could not save %s: %w", p.path, err)
	}
	p.now.Store(&next)
	return nil
}

// checkCaughtUp returns an error if the node is at pos with a copy by clone_command that has not caught up.
// It may have confirmed commits that the copy lacks, so its position must not count in an election.
func (p *promises) checkCaughtUp(pos wal.Position) error {
	if need := p.get().CatchUp; pos.Compare(need) < 0 {
		return fmt.Errorf("its data is a copy by clone_command that has not reached %s yet", need)
	}
	return nil
}

// setCatchUp sets promise.CatchUp.
func (p *promises) setCatchUp(at wal.Position) error {
	return p.change(func(next *promise) { next.CatchUp = at })
}

// dropOrder forgets an operator's order to clone.
func (p *promises) dropOrder() error {
	return p.change(func(next *promise) { next.CloneWanted, next.CloneForced = false, false })
}

// duringEpoch calls do with a context that ends when the agent learns of a newer epoch, so that a frozen
// primary does not delay a promotion.
func (p *promises) duringEpoch(ctx context.Context, epoch failover.Epoch, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		for wait.For(ctx, 20*time.Millisecond) == nil {
			if p.get().newest() != epoch {
				cancel(fmt.Errorf("epoch %d has ended", epoch))
			}
		}
	})
	return do(ctx)
}
