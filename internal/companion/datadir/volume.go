package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/space"
)

// The data directory, pg_wal and each tablespace may be the root of a volume. Such a directory cannot
// be renamed, and a directory beside it is on another file system.

// InsidePrefix begins the names of this package's directories inside a directory of the server. Base
// backups leave such names out (sendDir in basebackup.c).
const InsidePrefix = "pgsql_tmp."

// LostFound is the directory that mkfs creates in the root of a file system, for root only.
const LostFound = "lost+found"

// nearby returns the path for a new directory on the same volume as dir: beside dir if that is
// possible, and otherwise inside it.
func nearby(dir, name string) string {
	if HasRoomBeside(dir) || !disk.Exists(dir) {
		return dir + "." + name
	}
	return filepath.Join(dir, InsidePrefix+name)
}

// HasRoomBeside reports whether this process can create a directory beside dir, on the same volume.
func HasRoomBeside(dir string) bool { return disk.IsWritable(filepath.Dir(dir)) && !isMountPoint(dir) }

// isMountPoint reports whether something is mounted on dir. A bind mount has the device of its parent,
// but Linux refuses a rename between two mounts before it looks for the file (do_renameat2 in namei.c).
func isMountPoint(dir string) bool {
	here, err := os.Lstat(dir)
	above, aboveErr := os.Stat(filepath.Dir(dir))
	if err != nil || aboveErr != nil || !here.IsDir() {
		return false
	}
	const none = InsidePrefix + "no such file"
	return deviceOf(here) != deviceOf(above) ||
		errors.Is(syscall.Rename(filepath.Join(dir, none), filepath.Join(filepath.Dir(dir), none)), syscall.EXDEV)
}

func deviceOf(info fs.FileInfo) string { return fmt.Sprint(info.Sys().(*syscall.Stat_t).Dev) }

// Entries returns the names in a directory, without lost+found and without the directories that nearby
// has put there. A missing directory has none.
func Entries(dir string) ([]string, error) {
	all, err := os.ReadDir(dir)
	var names []string
	for _, e := range all {
		if e.Name() != LostFound && (!e.IsDir() || !strings.HasPrefix(e.Name(), InsidePrefix)) {
			names = append(names, e.Name())
		}
	}
	return names, disk.IgnoreGone(err)
}

// IsEmpty reports whether a directory is missing or has no entries.
func IsEmpty(dir string) (bool, error) {
	names, err := Entries(dir)
	return err == nil && len(names) == 0, err
}

// Contents returns the entries of a data directory that make it a used one. An empty pg_wal does not
// count, because it may be a volume or a link to one. Neither do the files that a companion writes.
func Contents(dir string) ([]string, error) {
	names, err := Entries(dir)
	return slices.DeleteFunc(names, func(name string) bool {
		if name == WALLink {
			empty, _ := IsEmpty(filepath.Join(dir, name)) // false after an error
			return empty
		}
		return name == SettingsFile || name == GateFile || name == "standby.signal" || strings.HasPrefix(name, InsidePrefix+"restore.")
	}), err
}

// CheckUnused returns an error if the data directory, which has no PG_VERSION, contains files. It
// accepts the remains of a server that [Dir.Tidy] has seen there.
func (d *Dir) CheckUnused() error {
	if disk.Exists(filepath.Join(d.state, linksFile)) {
		return nil
	}
	return d.failed(CheckEmpty(d.path))
}

// CheckEmpty returns an error if a directory without a server contains files.
func CheckEmpty(dir string) error {
	names, err := Contents(dir)
	if err != nil || len(names) == 0 {
		return err
	}
	return fmt.Errorf("%s contains no server, but other files, such as %q; move them away, or use another directory", dir, names[0])
}

// clearLostFound removes an empty lost+found that the server may not read, because base backups and
// pg_rewind fail at such a directory. fsck creates it again when needed. If it contains files, it gets a
// name that base backups leave out.
func clearLostFound(dir string) error {
	path := filepath.Join(dir, LostFound)
	if !errors.Is(unix.Access(path, unix.R_OK|unix.X_OK), fs.ErrPermission) || !disk.IsWritable(dir) || syscall.Rmdir(path) == nil {
		return nil
	}
	return os.Rename(path, filepath.Join(dir, InsidePrefix+LostFound+"-"+stamp()))
}

// freeSpace returns the bytes that the server may still write to the volume of path, and an identifier
// of the volume. The bytes are negative if the file system may compress, so that more fits than is free.
func freeSpace(path string) (free int64, volume string, err error) {
	for !disk.Exists(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	info, err := os.Stat(path)
	if err != nil {
		return 0, "", err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return 0, "", fmt.Errorf("statfs %s: %w", path, err)
	}
	const btrfs, zfs = 0x9123683e, 0x2fc12fc1
	if kind := uint32(st.Type); kind == btrfs || kind == zfs || st.Blocks == 0 { // the type depends on the system
		return -1, deviceOf(info), nil
	}
	room, err := space.Of(path)
	return int64(room.Free), deviceOf(info), err
}

// RealDir returns the path of the data directory without links. A copy is made near that path, so
// that the copy is on the same disk, and the links stay. RealDir also follows a link whose target is
// missing, because the target is missing for a moment while two directories are exchanged.
func (d *Dir) RealDir() string {
	dir := d.path
	if target, err := os.Readlink(dir); err == nil && !disk.Exists(dir) {
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(dir), target)
		}
		dir = target
	}
	return disk.Resolved(dir)
}

// A Need is the number of bytes that a copy writes to a directory.
type Need struct {
	Dir   string
	Bytes int64
}

// CheckSpace returns [ErrNoSpace] if the needs on one volume add up to more than is free.
func CheckSpace(needs []Need) error {
	sums := map[string]int64{}
	volumes, free := make([]string, len(needs)), make([]int64, len(needs))
	for n, one := range needs {
		var err error
		free[n], volumes[n], err = freeSpace(one.Dir)
		if err != nil {
			return err
		}
		sums[volumes[n]] += one.Bytes
	}
	for n, one := range needs {
		if sum := sums[volumes[n]]; free[n] >= 0 && sum > free[n] {
			return fmt.Errorf("%w: it needs %d MB on the volume of %s, which has %d MB free; make room there, or enlarge the volume",
				ErrNoSpace, (sum+1<<20-1)>>20, one.Dir, free[n]>>20)
		}
	}
	return nil
}

// ErrNoSpace means that a volume has too little free space for a copy of the source.
var ErrNoSpace = errors.New("not enough space for a copy of the primary")
