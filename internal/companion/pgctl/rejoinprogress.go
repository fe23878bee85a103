package pgctl

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// tell passes a text to opt.Progress.
func (o RejoinOptions) tell(format string, args ...any) {
	if o.Progress != nil {
		o.Progress(fmt.Sprintf(format, args...))
	}
}

// watch calls look regularly until stop is called. A look may be expensive, so it gets only a small part of the time.
func watch(ctx context.Context, look func(context.Context)) (stop func()) {
	const shortestPause, pauseFactor = 500 * time.Millisecond, 20
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for pause := shortestPause; wait.For(ctx, pause) == nil; {
			began := time.Now()
			look(ctx)
			pause = max(shortestPause, pauseFactor*time.Since(began))
		}
	})
	return func() {
		cancel()
		watching.Wait()
	}
}

// megabytes rounds up, so that work that has begun never shows as 0.
func megabytes(bytes int64) int64 { return (bytes + 1<<20 - 1) >> 20 }

// watchCopy tells the size of a copy until stop is called. It looks at the files, because a clone command need not
// report anything.
func (p *clonePlan) watchCopy(ctx context.Context, opt RejoinOptions) (stop func()) {
	var total int64
	for _, need := range p.needs {
		total += need.Bytes
	}
	dirs := slices.Clone(p.apart)
	for _, s := range p.Swaps {
		dirs = append(dirs, s.New)
	}
	opt.tell("cloning: 0 of about %d MB", megabytes(total))
	return watch(ctx, func(ctx context.Context) {
		var copied int64
		for _, dir := range dirs {
			copied += visibleSize(ctx, dir)
		}
		opt.tell("cloning: %d of about %d MB", megabytes(copied), megabytes(max(copied, total)))
	})
}

// visibleSize adds up the files below dir that it can see.
func visibleSize(ctx context.Context, dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error { // files come and go
		if err == nil && entry.Type().IsRegular() {
			if info, err := entry.Info(); err == nil {
				size += info.Size()
			}
		}
		return ctx.Err()
	})
	return size
}

// openSegment returns the beginning of a WAL segment that a process has open, or 0. Only Linux shows that.
func openSegment(pid int64, size wal.SegmentSize) wal.LSN {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is well-formed
	for _, file := range files {
		target, _ := os.Readlink(file) // it may be closed by now
		if _, begin, err := size.Parse(filepath.Base(target)); err == nil {
			return begin
		}
	}
	return 0
}

// rewindCopied matches a line of pg_rewind --progress (progress_report in pg_rewind.c).
var rewindCopied = regexp.MustCompile(`\d+/\d+ kB \(\d+%\) copied`)

// A rewindProgress gets the standard error of pg_rewind.
type rewindProgress struct{ opt RejoinOptions }

// Write implements io.Writer. It misses a line that arrives in two parts, which the next line makes up for.
func (r rewindProgress) Write(p []byte) (int, error) {
	if lines := rewindCopied.FindAll(p, -1); len(lines) > 0 {
		r.opt.tell("rewinding: %s", lines[len(lines)-1])
	}
	return len(p), nil
}
