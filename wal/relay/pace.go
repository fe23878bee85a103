package relay

import (
	"context"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

const (
	// paceMargin is how much WAL one message can push out of the buffer.
	paceMargin = maxFrame + 2*chunkSize
	// paceInterval is the time between two looks at a subscriber that the relay waits for.
	paceInterval = 2 * time.Millisecond
	// paceLimit is how long the relay waits for a subscriber that takes no WAL.
	paceLimit = 500 * time.Millisecond
)

// A pacer keeps a relay from reading so far ahead that even its fastest subscriber falls out of the
// buffer. That WAL would help no subscriber, and the source would have to send it a second time. A pacer
// belongs to one receiver.
type pacer struct {
	r    *Relay
	next wal.LSN // there is nothing to check before the head of the buffer gets here
}

// wait returns when the relay may read the next message. It calls alive again and again while it waits.
func (p *pacer) wait(ctx context.Context, alive func()) {
	head, size := p.r.buffer.Head(), wal.LSN(p.r.buffer.Size()) //nolint:gosec // positive
	if head < p.next {
		return
	}
	var last wal.LSN
	for moved := time.Now(); ; alive() {
		name, at := p.r.replicator.fastest()
		if at != last {
			last, moved = at, time.Now()
		}
		p.next = at + size - paceMargin
		if head < p.next {
			return
		}
		if at < p.r.buffer.Tail() || !p.helps(name) || time.Since(moved) >= paceLimit || wait.For(ctx, paceInterval) != nil {
			p.next = head + paceMargin
			return
		}
	}
}

// helps reports whether the relay should wait for the named subscriber. It should not if the subscriber can
// get the WAL from a file, or if anything else waits for the arrival of WAL: a spool, a commit, or a
// subscriber that is ahead of the relay.
func (p *pacer) helps(name string) bool {
	cfg := &p.r.cfg
	if cfg.SpoolDir != "" || cfg.Acknowledge.Mode == ConfirmReceipt || p.r.ahead.Load() > 0 {
		return false
	}
	// The owner of WALDir subscribes only as a standby, and then no commit waits for the gate.
	return (cfg.WALOwner != "" && name == cfg.WALOwner) || (cfg.WALDir == "" && cfg.Gate == nil)
}

// fastest returns the connected subscriber that has been sent the most WAL, and the end of that WAL; 0 if
// none streams.
func (r *Replicator) fastest() (name string, at wal.LSN) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.subs {
		if sent := wal.LSN(s.sent.Load()); s.via == nil && s.timeline != 0 && sent > at {
			name, at = s.name, sent
		}
	}
	return name, at
}
