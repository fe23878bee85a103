package pgctl

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/wal"
)

// archiveTail copies the WAL segments with records beyond the fork (see [LocalData.Fork]) to a
// separate directory, together with a file that describes them. It returns the directory. The
// segments are the only copy of the transactions committed after the fork.
func (rw *rewinder) archiveTail(ctx context.Context, opt RejoinOptions, r Rejoined) (string, error) {
	root := opt.Archive
	if root == "" {
		if err := rw.data.MakeState(); err != nil {
			return "", err
		}
		root = filepath.Join(rw.data.State(), divergedDir)
	}
	dir := filepath.Join(root, fmt.Sprintf("%s-%s", r.Was.Position.Timeline, strings.ReplaceAll(r.Fork.String(), "/", "-")))
	for _, d := range []string{root, dir} {
		if err := rw.user.Mkdir(d); err != nil {
			return "", err
		}
	}
	c, err := rw.host.ControlData(ctx)
	if err != nil {
		return "", err
	}
	segments, err := rw.reader.segmentsBetween(r.Fork, r.Was.Position.LSN, c.SegmentSize)
	if err != nil {
		return "", err
	}
	for n, name := range segments {
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}
		opt.tell("saving the diverged WAL: file %d of %d", n+1, len(segments))
		from, to := filepath.Join(rw.data.Path(), "pg_wal", name), filepath.Join(dir, name)
		if sameContent(from, to) { // an earlier attempt has saved it
			continue
		}
		if err := rw.user.Install(from, to); err != nil {
			return "", err
		}
	}
	opt.tell("counting the commits in the diverged WAL")
	summary, err := json.Marshal(DivergedWAL{
		From:  wal.Position{Timeline: r.Was.Position.Timeline, LSN: r.Fork},
		Bytes: r.Fork.Behind(r.Was.Position.LSN), Commits: rw.reader.commitsAfter(ctx, c, r.Was, r.Fork),
	})
	err = errors.Join(err, rw.user.WriteFile(filepath.Join(dir, "README.txt"), rw.archiveReadme(opt, r)), rw.user.WriteFile(filepath.Join(dir, summaryFile), string(summary)))
	return dir, errors.Join(err, disk.SyncDir(dir), disk.SyncDir(root))
}

// sameContent reports whether two files can be read, and are equal.
func sameContent(a, b string) bool {
	second, err := checksumOfFile(b)
	if err != nil {
		return false
	}
	first, err := checksumOfFile(a)
	return err == nil && first == second
}

func checksumOfFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close() //nolint:errcheck // only read
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return string(sum.Sum(nil)), err
}

const (
	divergedDir = "diverged"     // in the directory with the server's state
	summaryFile = "summary.json" // in each of its subdirectories
)

// DivergedWAL describes WAL that was saved before a rewind or a clone.
type DivergedWAL struct {
	From    wal.Position `json:"from"`
	Bytes   uint64       `json:"bytes"`
	Commits int          `json:"commits"`
	Dir     string       `json:"-"`
}

// DivergedWAL returns the saved WAL that no operator has removed yet. It leaves out what it cannot read.
func (i *Instance) DivergedWAL() (all []DivergedWAL) {
	root := filepath.Join(i.data.State(), divergedDir)
	entries, _ := os.ReadDir(root) // it rarely exists
	for _, e := range entries {
		d := DivergedWAL{Dir: filepath.Join(root, e.Name())}
		if text, err := os.ReadFile(filepath.Join(d.Dir, summaryFile)); err == nil && json.Unmarshal(text, &d) == nil {
			all = append(all, d)
		}
	}
	return all
}

// commitsAfter counts the commits and the records of prepared transactions in the WAL of a stopped server from a
// position on. If a part of this WAL cannot be read, the result is at least 1.
func (w walReader) commitsAfter(ctx context.Context, c ControlData, d LocalData, from wal.LSN) (commits int) {
	dir := w.openWAL(c)
	defer dir.Close() //nolint:errcheck // only read
	c.Redo = from
	end, err := scanRecords(ctx, dir, c, d.History, d.Position.Timeline, func(r *wal.Record) {
		if r.IsOutcome() {
			commits++
		}
	})
	if err != nil || end.LSN < d.Position.LSN {
		return max(commits, 1)
	}
	return commits
}

// segmentsBetween returns the names of the segments in pg_wal that may contain records
// between two positions. It also returns the names of all history files, which are needed
// to read the segments.
func (w walReader) segmentsBetween(fork, end wal.LSN, size wal.SegmentSize) ([]string, error) {
	entries, err := os.ReadDir(filepath.Join(w.dir, "pg_wal"))
	if err != nil {
		return nil, err
	}
	var found []string
	for _, e := range entries {
		_, begin, err := size.Parse(strings.TrimSuffix(e.Name(), ".partial"))
		overlaps := err == nil && size.End(begin) > fork && begin <= end
		if overlaps || strings.HasSuffix(e.Name(), ".history") {
			found = append(found, e.Name())
		}
	}
	return found, nil
}

// archiveReadme returns the text of the file that describes the segments.
func (rw *rewinder) archiveReadme(opt RejoinOptions, r Rejoined) string {
	return fmt.Sprintf(`WAL that %s wrote and that is not part of its cluster.

Server:       %s, data directory %s
Cluster:      system identifier %d
WAL:          timeline %s, from %s to %s
Successor:    timeline %s, without this WAL
Saved:        %s, before the server became a replica

The files are WAL segments. To see what the transactions wrote:

    pg_waldump --path=. --timeline=%s --start=%s --end=%s

helios doctor reports this directory if it may have acknowledged commits. Remove it when you no longer need it.
`, rw.data.Name(), rw.data.Name(), rw.data.Path(), r.Was.SystemID, r.Was.Position.Timeline, r.Fork, r.Was.Position.LSN,
		opt.Target, time.Now().UTC().Format(time.RFC3339), r.Was.Position.Timeline, r.Fork, r.Was.Position.LSN)
}
