package pgwal

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/wait"
)

// archiveAttempts is how often archive_command is tried for a file (NUM_ARCHIVE_RETRIES in
// pgarch.c).
const archiveAttempts = 3

// FinishArchiving runs archive_command for the files in pg_wal that the server's archiver has not
// archived. It is for a primary that was stopped before its archiver had finished, and that now
// becomes a replica. With archive_mode = on, a replica runs no archiver. The new primary does not
// archive these files either, because it has received them from the old one (XLogArchiveCheckDone
// in xlogarchive.c). The server may run during the call. The error names the first file that could
// not be archived.
func (w *Dir) FinishArchiving(ctx context.Context) error {
	if mode, err := w.conf.Configured(ctx, "archive_mode"); err != nil || mode != "on" {
		return w.failed(err)
	}
	status := filepath.Join(w.data.Path(), "pg_wal", "archive_status")
	ready, err := filepath.Glob(filepath.Join(status, "*.ready"))
	if err != nil || len(ready) == 0 {
		return w.failed(err)
	}
	command, err := w.conf.Configured(ctx, "archive_command")
	if err != nil {
		return w.failed(err)
	}
	if command == "" {
		return w.failed(fmt.Errorf("%d WAL files are not archived, and archive_command is empty", len(ready)))
	}
	slices.Sort(ready)
	for _, path := range ready {
		name := strings.TrimSuffix(filepath.Base(path), ".ready")
		if err := w.archive(ctx, command, name); err != nil {
			return w.failed(fmt.Errorf("%s is not archived: %w", name, err))
		}
		err := disk.RenameFile(path, filepath.Join(status, name+".done"))
		if err != nil && !disk.Gone(err) { // the server may have removed the segment
			return w.failed(err)
		}
	}
	return nil
}

// archive runs archive_command for one file, as shell_archive_file in PostgreSQL does.
func (w *Dir) archive(ctx context.Context, command, name string) error {
	var failed error
	for n := range archiveAttempts {
		if n > 0 {
			if err := wait.For(ctx, time.Second); err != nil {
				return errors.Join(failed, err)
			}
		}
		if failed = w.RunCommand(ctx, command, name, name); failed == nil || ctx.Err() != nil {
			return failed
		}
	}
	return failed
}

// RunCommand runs archive_command or restore_command for the WAL file name. The command reads or
// writes the file local in pg_wal. It gets a relative path without special characters, because it
// may not quote it (RestoreArchivedFile in xlogarchive.c).
func (w *Dir) RunCommand(ctx context.Context, command, name, local string) error {
	// %r is the oldest file that must be kept. With zeros a command removes none.
	line := strings.NewReplacer("%p", "pg_wal/"+local, "%f", name, "%r", strings.Repeat("0", 24), "%%", "%").Replace(command)
	cmd := w.user.Command(ctx, "/bin/sh", "-c", line)
	cmd.Dir = w.data.Path()
	_, _, err := postmaster.Run(ctx, cmd)
	return err
}
