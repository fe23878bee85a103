package datadir

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// A foreign file is a file or link in a directory of the server that neither PostgreSQL nor helios has made, such as
// a dump. No other node need have it, so it is deleted only if the node has an equal copy.

// MaxConfigFile is the largest size of a configuration file. Each replacement of a data directory copies the files
// up to this size.
const MaxConfigFile = 4 << 20

// Parts of serverPath.
const (
	// walNames are the entries of pg_wal (xlog_internal.h), also under their temporary names. Programs for
	// restore_command add a suffix to the name that they are to write.
	walNames = `([0-9A-F]{24}(\.partial|\.[0-9A-F]{8}\.backup)?|[0-9A-F]{8}\.history)(\.tmp|\.new\d+)?|` +
		`archive_status|summaries|xlogtemp\.[^/]*|RECOVERY(XLOG|HISTORY)[^/]*`
	// databaseFiles are the files of one database, or of global (relpath.c).
	databaseFiles = `((t\d+_)?\d+(_fsm|_vm|_init)?(\.\d+)?|PG_VERSION|pg_filenode\.map(\.tmp)?|pg_internal\.init(\.\d+)?)`
)

// serverPath matches the paths, in a data directory, of the files and links that are not foreign (storage-file-layout.html).
var serverPath = regexp.MustCompile(`^(` + strings.Join([]string{
	`(base|pg_tblspc/\d+/PG_\d+_\d+)/(\d+/` + databaseFiles + `|pgsql_tmp/.*)`,
	`global/(` + databaseFiles + `|pg_control(\.new\d+)?)`,
	`pg_wal/(` + walNames + `|pgsql_tmp\.[^/]*|(archive_status|summaries)/([0-9A-F]{8}|temp\.summary)[^/]*|(\.wal-g|walg_data)/.*)`, // caches of WAL-G (GetDataFolderPath, getPrefetchLocations)
	`pg_(commit_ts|multixact/members|multixact/offsets|notify|serial|subtrans|twophase|xact)/[0-9A-F]+`,
	`pg_(dynshmem|logical|replslot|snapshots|stat|stat_tmp|upgrade_output\.d)/.*`,
	`(pg_)?log/postgres[^/]*\.(log|csv|json)`,
	`pg_wal|pg_tblspc/\d+|pg_stat_tmp|(pg_)?log`, // as links
	`PG_VERSION|postmaster\.(pid|opts)|(backup_label|tablespace_map)(\.old)?|backup_manifest|(standby|recovery)\.signal|recovery\.done`,
	`(fallback_)?promote|logrotate|(current_logfiles|autoprewarm\.blocks)(\.tmp)?|\.s\.PGSQL\.\d+\.lock`,
	// The new data has these configuration files too, and the companion changes them there.
	`(postgresql|postgresql\.auto|pg_hba|pg_ident|pgctl|helios\.parameters)\.conf(\.new\d+)?|pgsql_tmp\.[^/]*`,
}, "|") + `)$`)

// anyTablespace stands for the link of a tablespace, where its OID does not matter.
const anyTablespace = "pg_tblspc/0"

// isForeign reports whether the entry of dir, which is no directory, is foreign and has no copy. The server knows dir by the
// path as, which is "" for its data directory. The copy would have that path in the directory copies; "" means none.
func isForeign(dir, as string, e fs.DirEntry, copies string) bool {
	name := path.Join(as, e.Name())
	hasContent := e.Type().IsRegular() || e.Type() == fs.ModeSymlink
	if !hasContent || serverPath.MatchString(name) {
		return false
	}
	return copies == "" || !isCopy(filepath.Join(dir, e.Name()), filepath.Join(copies, name))
}

// isCopy reports whether two paths are equal links, or lead to small files with equal content.
func isCopy(original, other string) bool {
	if target, err := os.Readlink(original); err == nil {
		if same, _ := os.Readlink(other); same == target { // "" if it is no link
			return true
		}
	}
	a, errA := os.Stat(original)
	b, errB := os.Stat(other)
	if errA != nil || errB != nil || os.SameFile(a, b) { // the other path leads here through a link
		return false
	}
	if !a.Mode().IsRegular() || a.Size() > MaxConfigFile || a.Size() != b.Size() {
		return false
	}
	want, errA := os.ReadFile(original)
	has, errB := os.ReadFile(other)
	return errA == nil && errB == nil && bytes.Equal(want, has)
}

// Foreign returns a foreign file in the data directory, or in the directory of a tablespace or of WAL; "" if there is none.
// It leaves out the files that have a copy in saved.
func (d *Dir) Foreign(saved string) string {
	major := d.Major()
	for link, place := range LinksOf(d.path) {
		names, _ := Entries(place) // the tools report a directory that cannot be read
		for _, name := range names {
			if link != WALLink && !IsVersionDir(name, major) { // it may belong to a server of another version
				return filepath.Join(place, name)
			}
		}
		if found := firstForeign(place, link, saved); found != "" {
			return found
		}
	}
	return firstForeign(d.path, "", saved)
}

// firstForeign returns a file below dir for which isForeign is true, or "".
func firstForeign(dir, as, copies string) string {
	all, _ := os.ReadDir(dir) // the tools report a directory that cannot be read
	for _, e := range all {
		if e.IsDir() {
			if found := firstForeign(filepath.Join(dir, e.Name()), path.Join(as, e.Name()), copies); found != "" {
				return found
			}
		} else if isForeign(dir, as, e, copies) {
			return filepath.Join(dir, e.Name())
		}
	}
	return ""
}

// dropServerFiles deletes dir, except for the files for which isForeign is true, and its entries in keep.
func dropServerFiles(dir, as, copies string, keep ...string) error {
	all, err := os.ReadDir(dir)
	if disk.Gone(err) || errors.Is(err, fs.ErrPermission) { // the server can read all its own directories
		return nil
	}
	for _, e := range all {
		switch entry := filepath.Join(dir, e.Name()); {
		case e.Name() == LostFound, slices.Contains(keep, e.Name()):
		case e.IsDir():
			err = errors.Join(err, dropServerFiles(entry, path.Join(as, e.Name()), copies))
		case !isForeign(dir, as, e, copies):
			err = errors.Join(err, disk.IgnoreGone(os.Remove(entry)))
		}
	}
	syscall.Rmdir(dir) //nolint:errcheck // a directory with files, a mount point and a link stay
	return err
}

// dropVersion deletes the files of a major version in the tablespaces of the data directory dir.
func dropVersion(dir string, major int) (err error) {
	for _, files := range VersionDirs(dir, major) {
		err = errors.Join(err, dropServerFiles(files, path.Join(anyTablespace, filepath.Base(files)), ""))
	}
	return err
}
