package watch

import (
	"time"

	"github.com/heliosdb/helios/internal/driver/front"
)

// longestRefusal is the longest time before a watcher tries the WAL functions again. Each refusal is a line in the server's log.
const longestRefusal = 30 * time.Second

// A refusal is the time for which a node has refused the WAL functions. The zero value means that it does not.
type refusal struct{ first, last time.Time }

// firstProof returns the proof with which the next probe begins. Once the board has positions of another kind, all nodes must
// give those. Before that, a node gets further chances, with growing pauses.
func (w *watcher) firstProof() front.Proof {
	r := w.refusal
	if w.Board.Peek().Timeline == front.Timeline || time.Since(r.last) < min(r.last.Sub(r.first)/4, longestRefusal) {
		return front.Proof(w.proof.Load())
	}
	return front.ByWAL
}

// noteProof records that a probe has begun with the proof tried, and was answered with got.
func (w *watcher) noteProof(tried, got front.Proof) {
	switch now := time.Now(); {
	case got == front.ByWAL:
		w.refusal = refusal{}
	case w.refusal.first.IsZero():
		w.refusal = refusal{now, now}
	case tried == front.ByWAL:
		w.refusal.last = now
	}
	if uint32(got) > w.proof.Load() {
		w.proof.Store(uint32(got))
		w.Kick("")
	}
}
