package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/heliosdb/helios/internal/durable"
)

const (
	lockName = "lock"   // locked while the directory is open
	logName  = "log.db" // the log, the term and the last vote

	// Raft writes a snapshot after every snapshotEntries entries. A snapshot has only a few
	// kilobytes. A node that lacks more than trailingEntries entries gets the snapshot.
	snapshotEntries = 512
	trailingEntries = 256
	snapshotsKept   = 2
	cachedEntries   = 64 // number of the newest entries kept in memory; raft reads them even if it has no new entry to send
)

// A store is the data of a node on disk. Every write is synced to disk before the call returns.
type store struct {
	lock      *os.File
	bolt      *boltStore
	logs      raft.LogStore // the bolt store behind a cache
	snapshots *raft.FileSnapshotStore
}

// openStore opens the store in dir and creates it if necessary. Only the owner may read it, since
// it contains the members and their addresses.
func openStore(dir string, log hclog.Logger) (*store, error) {
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o700)); err != nil {
		return nil, err
	}
	s := &store{}
	var err error
	s.lock, err = durable.Lock(filepath.Join(dir, lockName), ErrInUse)
	if err != nil {
		return nil, err
	}
	if err := s.open(dir, log); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *store) open(dir string, log hclog.Logger) (err error) {
	s.bolt, err = openBolt(filepath.Join(dir, logName))
	if err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(dir, logName), err)
	}
	s.logs, err = raft.NewLogCache(cachedEntries, s.bolt)
	if err != nil {
		return err
	}
	s.snapshots, err = raft.NewFileSnapshotStoreWithLogger(dir, snapshotsKept, log)
	return err
}

// Close closes the store and releases its lock.
func (s *store) Close() error {
	var err error
	if s.bolt != nil {
		err = s.bolt.Close()
	}
	return errors.Join(err, s.lock.Close())
}

// LogFile returns the path of the log file in dir. A node of any release keeps this file locked
// while the node is open.
func LogFile(dir string) string { return filepath.Join(dir, logName) }

// clusterKey is the key of the cluster ID in bolt.
var clusterKey = []byte("helios cluster")

// cluster returns the ID of the cluster that the store belongs to, or 0 if there is none yet.
func (s *store) cluster() (uint64, error) { return s.bolt.GetUint64(clusterKey) }

func (s *store) setCluster(id uint64) error { return s.bolt.SetUint64(clusterKey, id) }
