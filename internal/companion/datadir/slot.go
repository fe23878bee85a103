package datadir

import (
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/internal/durable"
)

// AddSlot gives the stopped server in dir a replication slot with the given files. PostgreSQL does not start with half a
// slot, but it deletes directories that end in .tmp (StartupReplicationSlots in slot.c).
func AddSlot(dir, name string, files map[string][]byte) error {
	slot := filepath.Join(dir, "pg_replslot", name)
	if err := os.MkdirAll(slot+".tmp", 0o700); err != nil {
		return err
	}
	for file, content := range files {
		if err := durable.Replace(filepath.Join(slot+".tmp", file), content, 0o600); err != nil {
			return err
		}
	}
	if err := os.Rename(slot+".tmp", slot); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(slot))
}

// DropSlot removes a replication slot of the stopped server in dir. PostgreSQL deletes its files at the next start.
func DropSlot(dir, name string) error {
	slot := filepath.Join(dir, "pg_replslot", name)
	if err := os.Rename(slot, slot+".tmp"); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(slot))
}
