package logical

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/internal/durable"
)

// The state file of a slot from PostgreSQL 17 on, on a 64-bit machine (ReplicationSlotOnDisk in slot.c,
// ReplicationSlotPersistentData in slot.h). The checksum covers everything from the version on.
const (
	stateVersion = 5
	stateSize    = 200

	checksumOffset = 4
	versionOffset  = 8
	syncedOffset   = 193
	failoverOffset = 194
)

// KeepAsCopies lets PostgreSQL continue the slots with failover = true that the stopped server had as the primary. It
// updates only slots with the flag synced (synchronize_one_slot in slotsync.c), and has no command that sets it. A new
// copy would be usable only after the consumer has moved on.
//
// The slots are then like those that a promoted replica has inherited, which keep the flag. PostgreSQL drops them if
// the primary lacks them, and invalidates them if the replay removes rows that they need.
func (k *Keeper) KeepAsCopies(ctx context.Context) (failed error) {
	if k.cfg.Major() < syncsSince {
		return nil
	}
	for _, name := range k.Copies() {
		path := filepath.Join(k.slotDir(name), "state")
		state, err := os.ReadFile(path)
		if err == nil && setSynced(state) {
			k.cfg.Log.InfoContext(ctx, "keeping a logical replication slot as a copy", "slot", name)
			err = durable.Replace(path, state, 0o600)
		}
		failed = errors.Join(failed, err)
	}
	return failed
}

// setSynced sets the flag in the state of a slot with failover = true, and reports whether that is a change. It leaves
// a file of another format alone.
func setSynced(state []byte) bool {
	known := len(state) == stateSize && binary.NativeEndian.Uint32(state[versionOffset:]) == stateVersion &&
		binary.NativeEndian.Uint32(state[checksumOffset:]) == stateChecksum(state)
	if !known || state[failoverOffset] != 1 || state[syncedOffset] != 0 {
		return false
	}
	state[syncedOffset] = 1
	binary.NativeEndian.PutUint32(state[checksumOffset:], stateChecksum(state))
	return true
}

func stateChecksum(state []byte) uint32 {
	return crc32.Checksum(state[versionOffset:], crc32.MakeTable(crc32.Castagnoli))
}
