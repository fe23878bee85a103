package pgctl

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/relay/walfile"
	"github.com/heliosdb/helios/wal"
)

// missingSegment matches the message of SimpleXLogPageRead in parsexlog.c.
var missingSegment = regexp.MustCompile(`could not open file ".*pg_wal/([0-9A-F]{24})"`)

// runRewind runs pg_rewind, and reports whether it may have changed the data.
//
// pg_rewind reads the server's WAL backwards to the last checkpoint before the fork, and from there to its end. If a segment
// is gone, runRewind restores it, and tries again. It restores twice as many older segments each time, so that few runs
// are needed. The option --restore-target-wal does not serve: it refuses a command with %r (BuildRestoreCommand in
// archive.c), and before PostgreSQL 15 it finds no configuration outside the data directory.
func (rw *rewinder) runRewind(ctx context.Context, opt RejoinOptions, was LocalData, size wal.SegmentSize) (wrote bool, err error) {
	for older := wal.LSN(size); ; older *= 2 {
		opt.tell("rewinding: looking for the changed blocks")
		cmd := rw.user.WithPassword(opt.Password).Command(ctx, rw.tools.programs.ofData().Program("pg_rewind"), "--target-pgdata", rw.data.Path(),
			"--source-server", ForLibpq(opt.Source, rw.data.Major()), "--no-ensure-shutdown", "--progress")
		cmd.Stderr = rewindProgress{opt}
		said, err := rw.tools.runCommand(ctx, cmd, func(int) {})
		wrote = strings.Contains(said, "need to copy") // before this message pg_rewind only reads
		missing := missingSegment.FindStringSubmatch(said)
		if err == nil || wrote || missing == nil {
			return wrote, err
		}
		_, at, _ := size.Parse(missing[1]) // an invalid name is not in the archive
		if !rw.restoreSegment(ctx, opt, missing[1]) {
			return false, fmt.Errorf("%w; no restore_command has returned %s", err, missing[1])
		}
		restore := func(at wal.LSN) bool {
			name := size.Name(walfile.TimelinesAt(was.History, was.Position.Timeline, at, int64(size))[0], at)
			return disk.HasEntry(rw.pgWAL.Path(), name) || rw.restoreSegment(ctx, opt, name)
		}
		for next := size.End(at); next < was.Position.LSN && restore(next); {
			next = size.End(next)
		}
		for next := at; next > at-min(at, older) && restore(next-wal.LSN(size)); {
			next -= wal.LSN(size)
		}
	}
}

// segmentLimit is how long restore_command may take for one segment.
const segmentLimit = time.Minute

// restoreSegment puts a segment that pg_wal lacks there, and reports whether it has done so. It returns no error, because the
// output of restore_command may have credentials. pg_rewind checks the content.
func (rw *rewinder) restoreSegment(ctx context.Context, opt RejoinOptions, name string) bool {
	command, _ := rw.conf.RestoreCommand() // an error counts as no command
	if command == "" || disk.HasEntry(rw.pgWAL.Path(), name) {
		return false
	}
	opt.tell("restoring %s from the archive, for the rewind", name)
	ctx, cancel := context.WithTimeout(ctx, segmentLimit)
	defer cancel()
	const local = "RECOVERYXLOG" // PostgreSQL's own name for this copy
	path := filepath.Join(rw.pgWAL.Path(), local)
	defer disk.RemoveFile(path) //nolint:errcheck // PostgreSQL removes it too
	if disk.IgnoreGone(disk.RemoveFile(path)) != nil || rw.pgWAL.RunCommand(ctx, command, name, local) != nil {
		return false
	}
	restored, err := os.Open(path)
	if err != nil {
		return false
	}
	defer restored.Close() //nolint:errcheck // only read
	return rw.pgWAL.Add(name, restored) == nil
}
