package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/wal"
)

// The first segment of a timeline begins with a copy of the WAL before the switch point. A walreceiver
// fills the file with zeros, and then streams it from its start (RequestXLogStreaming in
// walreceiverfuncs.c). A stop or a crash may leave the copy incomplete. Recovery still prefers this file
// to that of the older timeline (XLogFileReadAnyTLI in xlogrecovery.c). At the first gap it refuses to
// stream the older timeline, and exits (WaitForWALToBecomeAvailable). That repeats at each start.

// completeFirstSegments completes such copies in pg_wal of a stopped replica. It changes only zeros.
// It must not remove the file, which may have WAL after the switch point that no other node has.
func (i *Instance) completeFirstSegments(ctx context.Context) error {
	if !disk.Exists(filepath.Join(i.cfg.Dir, "standby.signal")) {
		return nil
	}
	c, err := i.ControlData(ctx)
	if err != nil {
		return err
	}
	copies, err := i.reader.segmentCopies(c.SegmentSize)
	if err != nil {
		return err
	}
	for _, s := range copies {
		if err := i.completeCopy(s); err != nil {
			return fmt.Errorf("cannot complete %s: %w", s.path, err)
		}
	}
	return nil
}

// A segmentCopy is the first segment of a timeline. Its first bytes must equal those of the original.
type segmentCopy struct {
	path, original string
	length         int64
}

// segmentCopies returns the first segments in pg_wal whose original is there too. Older timelines come
// first, because a copy may be the original of the next one.
func (w walReader) segmentCopies(size wal.SegmentSize) (copies []segmentCopy, err error) {
	dir := filepath.Join(w.dir, "pg_wal")
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		t, ok := timelineOfHistory(e.Name())
		if !ok {
			continue
		}
		h, _ := w.readHistory(t) // PostgreSQL reports an invalid file, if it needs it
		begin, _ := h.Begin(t)
		start := size.Start(begin)
		path := func(t wal.Timeline) string { return filepath.Join(dir, size.Name(t, start)) }
		if !disk.Exists(path(t)) {
			continue
		}
		for _, b := range ancestors(t, h) {
			if b.end > start && disk.Exists(path(b.timeline)) {
				copies = append(copies, segmentCopy{path(t), path(b.timeline), int64(b.end - start)}) //nolint:gosec // less than a segment
				break
			}
		}
	}
	return copies, err
}

// ancestors returns the branches before t, newest first. A history lacks the ID of the first timeline,
// which is usually 1. So that branch follows once for each ID that it may have.
func ancestors(t wal.Timeline, h wal.History) []branch {
	if len(h) == 0 {
		return nil
	}
	path := branches(t, h)
	path = path[1 : len(path)-1]
	slices.Reverse(path)
	for first := wal.Timeline(1); first < h[0].Timeline; first++ {
		path = append(path, branch{timeline: first, end: h[0].LSN})
	}
	return path
}

// completeCopy replaces the file of s atomically, if it has gaps.
func (i *Instance) completeCopy(s segmentCopy) error {
	file, err := os.Open(s.path)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // only read
	original, err := os.Open(s.original)
	if err != nil {
		return err
	}
	defer original.Close() //nolint:errcheck // only read
	if gaps, err := hasOnlyGaps(file, original, s.length); err != nil || !gaps {
		return err
	}
	info, err := file.Stat()
	if err != nil {
		return err
	}
	whole := io.MultiReader(io.NewSectionReader(original, 0, s.length), io.NewSectionReader(file, s.length, info.Size()-s.length))
	return errors.Join(i.user.Replace(s.path, whole, info.Mode().Perm(), true), disk.SyncDir(filepath.Dir(s.path)))
}

// hasOnlyGaps reports whether the first length bytes of file differ from those of original, but only
// where file has zeros. With other differences the original is the incomplete one, or a recycled segment.
func hasOnlyGaps(file, original io.ReaderAt, length int64) (gaps bool, err error) {
	have, want := make([]byte, scanChunk), make([]byte, scanChunk)
	for at := int64(0); at < length; at += scanChunk {
		have, want = have[:min(scanChunk, length-at)], want[:min(scanChunk, length-at)]
		_, errHave := file.ReadAt(have, at)
		_, errWant := original.ReadAt(want, at)
		if err := errors.Join(errHave, errWant); errors.Is(err, io.EOF) {
			return false, nil // no walreceiver leaves a short file
		} else if err != nil {
			return false, err
		}
		if bytes.Equal(have, want) {
			continue
		}
		for n, b := range have {
			if b != 0 && b != want[n] {
				return false, nil
			}
		}
		gaps = true
	}
	return gaps, nil
}
