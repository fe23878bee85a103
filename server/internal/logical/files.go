package logical

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// markFile is in the directory of each slot that a primary has had. PostgreSQL ignores it, and deletes it with the
// slot (ReplicationSlotDropPtr in slot.c).
const markFile = "helios"

func (k *Keeper) slotDir(name string) string {
	return filepath.Join(k.cfg.DataDir, "pg_replslot", name)
}

func (k *Keeper) cameFromPrimary(name string) bool {
	return k.cfg.Major() < decodesSince || disk.HasEntry(k.slotDir(name), markFile)
}

// isCopy reports whether a slot of a replica came from a primary.
func (k *Keeper) isCopy(s *slot) bool { return s.Synced || k.cameFromPrimary(s.Name) }

func (k *Keeper) mark(name string) error {
	if k.cameFromPrimary(name) {
		return nil
	}
	return disk.IgnoreGone(durable.Replace(filepath.Join(k.slotDir(name), markFile), nil, 0o600))
}

// hasWAL reports whether the server still has its WAL from a position on.
func (k *Keeper) hasWAL(from wal.LSN) bool {
	files, _ := os.ReadDir(filepath.Join(k.cfg.DataDir, "pg_wal")) // an error means no
	return slices.ContainsFunc(files, func(f os.DirEntry) bool {
		info, err := f.Info()
		if err != nil || wal.SegmentSize(info.Size()).Check() != nil {
			return false
		}
		_, start, err := wal.SegmentSize(info.Size()).Parse(f.Name())
		return err == nil && start <= from
	})
}

// Files are what a replica needs for new copies. The zero value has none.
type Files struct {
	slots   []slot
	content map[string][]byte // by the path in the data directory
}

// filesSQL reads the state of some slots, and then all files that decoding may need.
//
// Without the snapshot at its restart_lsn, a slot may skip commits: it reaches a consistent state too late
// (SnapBuildRestore in snapbuild.c). A replica without slots has removed the mappings of rewritten catalogs
// (CheckPointLogicalRewriteHeap in rewriteheap.c).
const filesSQL = `
SELECT path, pg_read_binary_file(path, 0, (pg_stat_file(path, true)).size, true) FROM (
  SELECT 'pg_replslot/' || unnest($1::text[]) || '/state'
  UNION ALL SELECT dir || '/' || pg_ls_dir(dir, true, false) FROM unnest(ARRAY['pg_logical/snapshots', 'pg_logical/mappings']) dir) files (path)`

var copiedPath = regexp.MustCompile(`^(pg_replslot/[a-z0-9_]+/state|pg_logical/snapshots/[0-9A-F-]+\.snap|pg_logical/mappings/map-[0-9a-fA-F_-]+)$`)

// fetchLimit is the time limit of Fetch.
const fetchLimit = 20 * time.Second

// Fetch reads the files of the slots that the replica lacks, and waits until it has the WAL that they refer to.
func (k *Keeper) Fetch(ctx context.Context, replica, primary *pgx.Conn) (Files, error) {
	k.working.Lock()
	k.restarts.note()
	var names []string
	for name, why := range k.unusable {
		if why == whyRestart {
			names = append(names, name)
		}
	}
	k.working.Unlock()
	k.mu.Lock()
	k.state.NeedsRestart = false
	k.mu.Unlock()
	ctx, cancel := context.WithTimeoutCause(ctx, fetchLimit, fmt.Errorf("not done within %v", fetchLimit))
	defer cancel()
	// The positions are read first, so that the files need no older WAL.
	slots, err := readOriginals(ctx, primary)
	if err != nil {
		return Files{}, err
	}
	f := Files{slots: slices.DeleteFunc(k.wanted(slots), func(s slot) bool { return !slices.Contains(names, s.Name) })}
	f.content, err = readFiles(ctx, primary, names)
	if err != nil {
		return Files{}, err
	}
	var flushed string
	if err := primary.QueryRow(ctx, "SELECT pg_current_wal_flush_lsn()::text").Scan(&flushed); err != nil {
		return Files{}, err
	}
	err = wait.Until(ctx, 10*time.Millisecond, func() (has bool, err error) {
		err = replica.QueryRow(ctx, "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) >= $1::text::pg_lsn", flushed).Scan(&has)
		return has, err
	})
	if err != nil {
		return Files{}, err
	}
	return f, nil
}

func readFiles(ctx context.Context, primary *pgx.Conn, slots []string) (map[string][]byte, error) {
	rows, err := primary.Query(ctx, filesSQL, slots)
	if err != nil {
		return nil, err
	}
	var path string
	var content []byte
	files := map[string][]byte{}
	_, err = pgx.ForEachRow(rows, []any{&path, &content}, func() error {
		if content != nil && copiedPath.MatchString(path) {
			files[path] = content
		}
		return nil
	})
	return files, err
}

// Install writes the files into the data directory. The server must be stopped: it reads slots only at its start, and
// its last restartpoint removes the files that no slot needs.
func (k *Keeper) Install(ctx context.Context, f Files) error {
	for path, content := range f.content {
		if filepath.Base(path) != "state" {
			if err := durable.Replace(filepath.Join(k.cfg.DataDir, path), content, 0o600); err != nil {
				return err
			}
		}
	}
	for _, s := range f.slots {
		state := f.content["pg_replslot/"+s.Name+"/state"]
		if state == nil || disk.Exists(k.slotDir(s.Name)) || !k.hasWAL(s.Restart) {
			continue
		}
		if err := datadir.AddSlot(k.cfg.DataDir, s.Name, map[string][]byte{"state": state, markFile: nil}); err != nil {
			return err
		}
		k.cfg.Log.InfoContext(ctx, "copied a logical replication slot", "slot", s.Name, "confirmed", s.Confirmed)
	}
	return nil
}

// databaseOffset is where a slot's state file has the OID of its database, which is 0 for a physical slot. Four words and the name
// come before it. The next word is 0 for a permanent slot (ReplicationSlotOnDisk in slot.c, ReplicationSlotPersistentData in slot.h).
const databaseOffset = 4*4 + 64

// Stored returns the names of the permanent logical slots. It reads only the data directory.
func (k *Keeper) Stored() (names []string) {
	dirs, _ := os.ReadDir(k.slotDir("")) // an error means none
	for _, dir := range dirs {
		state, err := os.ReadFile(filepath.Join(k.slotDir(dir.Name()), "state"))
		if err != nil || len(state) < databaseOffset+8 || filepath.Ext(dir.Name()) != "" {
			continue
		}
		database, persistency := binary.NativeEndian.Uint32(state[databaseOffset:]), binary.NativeEndian.Uint32(state[databaseOffset+4:])
		if database != 0 && persistency == 0 {
			names = append(names, dir.Name())
		}
	}
	return names
}

// MarkStored marks all slots of a server that was a primary until its stop. The last survey may have missed one.
func (k *Keeper) MarkStored() (err error) {
	for _, name := range k.Stored() {
		err = errors.Join(err, k.mark(name))
	}
	return err
}

// Copies returns those of the stored slots that came from a primary.
func (k *Keeper) Copies() []string {
	return slices.DeleteFunc(k.Stored(), func(name string) bool { return !k.cameFromPrimary(name) })
}

// DropCopyFiles drops the copies of a replica that does not run.
func (k *Keeper) DropCopyFiles(ctx context.Context) (err error) {
	for _, name := range k.Copies() {
		k.cfg.Log.InfoContext(ctx, "dropping the copy of a logical replication slot", "slot", name)
		err = errors.Join(err, datadir.DropSlot(k.cfg.DataDir, name))
	}
	return err
}

// DropCopies drops the copies of a replica that runs. It returns those that PostgreSQL has made itself, because it refuses to
// drop these (ReplicationSlotDrop in slot.c).
func (k *Keeper) DropCopies(ctx context.Context, conn *pgx.Conn) (left []string, err error) {
	slots, err := readSlots(ctx, conn)
	for _, s := range slots {
		switch {
		case s.Temporary, !k.isCopy(&s):
		case s.Synced:
			left = append(left, s.Name)
			err = errors.Join(err, k.mark(s.Name))
		default:
			k.cfg.Log.InfoContext(ctx, "dropping the copy of a logical replication slot", "slot", s.Name)
			err = errors.Join(err, DropSlot(ctx, conn, s.Name))
		}
	}
	return left, err
}
