package companions

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// disk returns the directories in which a node with PostgreSQL keeps its data and its state. Some
// may not exist.
func (n *Node) disk() []string { return []string{n.Dir, n.Dir + ".pgctl", n.State} }

// snapshotOf returns the place of a directory's snapshot.
func snapshotOf(dir string) string { return dir + ".snapshot" }

// Snapshot copies the data and the state of a running node, like a snapshot of its disk. The node
// is frozen meanwhile. The copy replaces an earlier one.
func (n *Node) Snapshot(ctx context.Context) error {
	for _, dir := range n.disk() {
		if err := os.RemoveAll(snapshotOf(dir)); err != nil {
			return err
		}
	}
	err := n.Freeze()
	for _, dir := range n.disk() {
		if _, missing := os.Stat(dir); err != nil || missing != nil {
			continue
		}
		if said, failed := exec.CommandContext(ctx, "cp", "-a", dir, snapshotOf(dir)).CombinedOutput(); failed != nil { //nolint:gosec // our own paths
			err = fmt.Errorf("snapshot of %s: %w: %s", n.Name, failed, said)
		}
	}
	return errors.Join(err, n.Thaw())
}

// RevertDisk replaces the data and the state of a killed node by its snapshot, which is used up.
func (n *Node) RevertDisk() error {
	if _, err := os.Stat(snapshotOf(n.Dir)); err != nil {
		return fmt.Errorf("%s has no snapshot: %w", n.Name, err)
	}
	if err := n.EmptyDisk(); err != nil {
		return err
	}
	for _, dir := range n.disk() {
		if err := os.Rename(snapshotOf(dir), dir); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// EmptyDisk removes the data and the state of a killed node, as if it had got a new disk.
func (n *Node) EmptyDisk() error {
	err := pgctl.FreeSharedMemory(n.Dir) // this needs the directory
	for _, dir := range n.disk() {
		// A guard may still write to the directory for a moment after the end of its server.
		gone := filepath.Clean(dir) + ".gone"
		if failed := errors.Join(os.RemoveAll(gone), os.Rename(dir, gone)); !errors.Is(failed, os.ErrNotExist) {
			err = errors.Join(err, failed, os.RemoveAll(gone))
		}
	}
	return err
}
