package pgwal

import (
	"context"
	"strings"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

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
