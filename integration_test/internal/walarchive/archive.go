package walarchive

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/wal"
)

// An Archive is a directory with WAL files of the default size, and a base backup.
type Archive struct {
	dir    string
	backup *pgctl.Instance
	first  wal.Position // where a restore of the backup begins
}

// segments is the size of the WAL files.
const segments = wal.SegmentSize(wal.DefaultSegmentSize)

// archiveScript is called with %p and %f. While the file "stall" exists, it waits.
const archiveScript = `dir=$(dirname "$0")
while [ -e "$dir/stall" ]; do sleep 0.05; done
if [ ! -e "$dir/wal/$2" ]; then
  cp "$1" "$dir/new.$$" && ln "$dir/new.$$" "$dir/wal/$2"
  rm -f "$dir/new.$$"
fi
exec cmp "$1" "$dir/wal/$2"
`

// Open creates an empty archive.
func Open() (*Archive, error) {
	dir, err := pgctl.MakeTempDir("helios-archive-")
	if err != nil {
		return nil, err
	}
	a := &Archive{dir: dir}
	if err := errors.Join(pgctl.MakeDir(a.path("wal")), pgctl.WriteFile(a.path("archive.sh"), archiveScript)); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, nil
}

// Close removes all files.
func (a *Archive) Close() error { return os.RemoveAll(a.dir) }

func (a *Archive) path(name ...string) string { return filepath.Join(a.dir, filepath.Join(name...)) }

// Settings returns the settings with which a server writes to the archive and reads from it.
func (a *Archive) Settings() map[string]string {
	return map[string]string{
		"archive_mode":    "on",
		"archive_command": fmt.Sprintf(`sh "%s" %%p %%f`, a.path("archive.sh")),
		"restore_command": fmt.Sprintf(`while [ -e "%s" ]; do sleep 0.2; done; cp "%s/%%f" %%p 2>/dev/null`, a.path("hang"), a.path("wal")),
	}
}

// Stall makes archive_command wait until Resume is called, like an archive that is slow.
func (a *Archive) Stall() error { return pgctl.WriteFile(a.path("stall"), "") }

// Hang makes restore_command wait too, like a dead network file system.
func (a *Archive) Hang() error { return errors.Join(a.Stall(), pgctl.WriteFile(a.path("hang"), "")) }

// Resume ends the wait of the commands.
func (a *Archive) Resume() error {
	return errors.Join(os.RemoveAll(a.path("stall")), os.RemoveAll(a.path("hang")))
}

// Backup takes the base backup from the primary at conninfo.
func (a *Archive) Backup(ctx context.Context, conninfo string) (err error) {
	a.backup, err = pgctl.New(pgctl.Config{Dir: a.path("backup")})
	if err != nil {
		return err
	}
	if err := a.backup.CloneFrom(ctx, conninfo); err != nil {
		return err
	}
	control, err := a.backup.ControlData(ctx)
	a.first = wal.Position{Timeline: control.Timeline, LSN: control.Redo}
	return err
}

// Missing returns the files that a restore up to end needs and that the archive lacks. These are
// the history files and the completed segments since the backup. The parameter history is that of
// the timeline of end. A history file with other switch points counts as missing.
func (a *Archive) Missing(end wal.Position, history wal.History) []string {
	var missing []string
	for _, s := range history {
		name := fmt.Sprintf("%08X.history", uint32(s.Timeline))
		text, _ := os.ReadFile(a.path("wal", name)) // without the file there is no switch point
		archived, _ := wal.ParseHistory(s.Timeline, text)
		if begin, ok := archived.Begin(s.Timeline); s.Timeline > a.first.Timeline && (!ok || begin != s.LSN) {
			missing = append(missing, name)
		}
	}
	for at := segments.Start(a.first.LSN); segments.End(at) <= end.LSN; at = segments.End(at) {
		// The segment of a switch point belongs to the new timeline, which has a copy of its first
		// part (XLogInitNewTimeline in xlog.c).
		timeline := a.first.Timeline
		for _, s := range history {
			if s.LSN < segments.End(at) {
				timeline = max(timeline, s.Timeline)
			}
		}
		if name := segments.Name(timeline, at); !a.Has(name) {
			missing = append(missing, name)
		}
	}
	return missing
}

// Has reports whether the archive contains a file.
func (a *Archive) Has(name string) bool {
	_, err := os.Stat(a.path("wal", name))
	return err == nil
}

// Restore starts a server from the backup, which replays the archive to the end of a timeline and
// then begins its own. If archives is true, the server writes to the archive, as it does in a
// restore drill with the configuration of the backup. The server may still be in recovery when
// Restore returns. The caller closes and removes it, also if there is an error.
func (a *Archive) Restore(ctx context.Context, timeline wal.Timeline, port int, archives bool) (*pgctl.Instance, error) {
	settings := a.Settings()
	settings["recovery_target_timeline"] = fmt.Sprint(uint32(timeline))
	settings["hot_standby"] = "off" // a hot standby would need the primary's limits
	if !archives {
		settings["archive_mode"] = "off"
	}
	server, err := pgctl.New(pgctl.Config{Dir: a.path("restored"), Port: port, Settings: settings})
	if err != nil {
		return nil, err
	}
	if err := server.Clone(ctx, a.backup); err != nil {
		return server, err
	}
	for name, text := range map[string]string{
		"recovery.signal": "", "postgresql.conf": "", "postgresql.auto.conf": "", "pg_hba.conf": "local all all trust\n",
	} {
		if err := pgctl.WriteFile(a.path("restored", name), text); err != nil {
			return server, err
		}
	}
	return server, server.Start(ctx)
}
