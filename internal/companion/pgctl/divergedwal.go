package pgctl

import (
	"context"
	"errors"
	"fmt"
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
		root = filepath.Join(rw.data.State(), "diverged")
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
	for _, name := range segments {
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}
		if err := rw.user.Install(filepath.Join(rw.data.Path(), "pg_wal", name), filepath.Join(dir, name)); err != nil {
			return "", err
		}
	}
	err = rw.user.WriteFile(filepath.Join(dir, "README.txt"), rw.archiveReadme(opt, r))
	return dir, errors.Join(err, disk.SyncDir(dir), disk.SyncDir(root))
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

helios does not use this directory. Remove it when you no longer need it.
`, rw.data.Name(), rw.data.Name(), rw.data.Path(), r.Was.SystemID, r.Was.Position.Timeline, r.Fork, r.Was.Position.LSN,
		opt.Target, time.Now().UTC().Format(time.RFC3339), r.Was.Position.Timeline, r.Fork, r.Was.Position.LSN)
}
