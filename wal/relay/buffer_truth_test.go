package relay

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal"
)

// A truth records what a buffer must contain while it is truncated again and again. Each
// truncation starts a branch with different bytes.
type truth struct {
	forks []wal.LSN // where each branch began; allocated in full at the beginning
	begun atomic.Int64
	// done is the newest branch for which Truncate has returned. A reader may already see the next
	// branch.
	done atomic.Int64
}

// fork records that a branch begins at the given position, and returns its number.
func (w *truth) fork(at wal.LSN) byte {
	w.forks[w.begun.Load()] = at
	return byte(w.begun.Add(1) - 1)
}

// check returns an error if data does not match any branch at the given position. Branches with a
// number below the first parameter do not count.
func (w *truth) check(before int64, at wal.LSN, data []byte) error {
	begun := w.begun.Load()
	for v := begun; v > before; v-- {
		if bytes.Equal(data, bytesOn(w.forks[:v], at, len(data))) {
			return nil
		}
	}
	return fmt.Errorf("%d bytes at %s belong to none of the branches %d to %d", len(data), at, before, begun-1)
}

// bytesOn returns n bytes of the last branch in forks.
func bytesOn(forks []wal.LSN, at wal.LSN, n int) []byte {
	p := make([]byte, 0, n)
	for n > 0 {
		branch, end := 0, at+wal.LSN(n)
		for i, f := range slices.Backward(forks) {
			if f <= at {
				branch = i
				break
			}
			end = min(end, f)
		}
		p = append(p, walAt(at, int(end-at), byte(branch))...)
		n -= int(end - at)
		at = end
	}
	return p
}

// A reader that reads during a truncation gets the bytes of the old branch or of the new
// one, but never old bytes after the fork mixed with new ones.
func TestReaderNeverMixesBranches(t *testing.T) {
	b := newTestBuffer(t, MinBufferSize)
	const start = wal.LSN(0x1000000)
	const rounds = 10_000
	w := &truth{forks: make([]wal.LSN, rounds+1)}
	w.fork(start)
	fillBuffer(t, b, start, 1000, 0)
	var stop atomic.Bool
	var readers sync.WaitGroup
	for i := range 4 {
		readers.Go(func() {
			if err := w.watch(b, uint64(i), &stop); err != nil {
				t.Error(err)
			}
		})
	}
	rnd := rand.New(rand.NewPCG(3, 4))
	for range rounds {
		at := b.Head() - wal.LSN(rnd.IntN(200))
		branch := w.fork(at)
		must.OK(t, b.Truncate(at))
		for range 2 {
			n := 1 + rnd.IntN(200)
			must.OK(t, b.Append(b.Head(), walAt(b.Head(), n, branch)))
		}
		w.done.Add(1)
	}
	stop.Store(true)
	readers.Wait()
}

// watch reads near the head without a pause.
func (w *truth) watch(b *Buffer, seed uint64, stop *atomic.Bool) error {
	rnd := rand.New(rand.NewPCG(seed, 9))
	r := b.Reader(b.Head())
	defer r.Close()
	for !stop.Load() {
		before := w.done.Load()
		at := r.Position()
		data, err := r.Next(pageSize)
		switch {
		case errors.Is(err, ErrAhead), errors.Is(err, ErrBehind):
		case err != nil:
			return err
		default:
			if err := w.check(before, at, data[:min(len(data), 400)]); err != nil {
				return err
			}
		}
		r.seek(b.Head() - wal.LSN(rnd.IntN(300)))
	}
	return nil
}
