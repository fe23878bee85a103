package consensus

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// Hold returns the servers in the log of a stopped companion, and keeps the companion from
// starting until release is called. If the companion runs, the error is [ErrInUse]. If dir has no
// log, there are no servers.
func Hold(dir, name string) (servers []Server, release func() error, err error) {
	if _, err := os.Stat(filepath.Join(dir, logName)); errors.Is(err, os.ErrNotExist) {
		return nil, func() error { return nil }, nil
	}
	log := newRaftLog(slog.New(slog.DiscardHandler))
	store, err := openStore(dir, log)
	if err != nil {
		return nil, nil, fmt.Errorf("consensus: %w", err)
	}
	c := Config{Name: name, Dir: dir}
	c.Timings, _ = TimingsOf("")
	// Nothing is sent, but raft needs a transport that can encode addresses.
	_, unused := raft.NewInmemTransport(raft.ServerAddress(name))
	state := newMachine()
	known, err := raft.GetConfiguration(c.raft(log), state, store.logs, store.bolt, store.snapshots, unused) // restores the snapshot
	if err == nil {
		err = store.replay(state)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("consensus: %w", errors.Join(err, store.Close()))
	}
	for _, s := range known.Servers {
		m, _ := state.newest.Load().state.Member(string(s.ID))
		servers = append(servers, Server{Name: string(s.ID), Address: string(s.Address), Voter: s.Suffrage == raft.Voter, Postgres: m.Postgres})
	}
	return servers, store.Close, nil
}

// replay applies the entries after the newest snapshot, whether they are committed or not.
func (s *store) replay(m *machine) error {
	first, errFirst := s.logs.FirstIndex()
	last, errLast := s.logs.LastIndex()
	snapshots, err := s.snapshots.List()
	if len(snapshots) > 0 {
		first = max(first, snapshots[0].Index+1)
	}
	err = errors.Join(errFirst, errLast, err)
	for i := max(first, 1); i <= last && err == nil; i++ {
		var entry raft.Log
		if err = s.logs.GetLog(i, &entry); err == nil && entry.Type == raft.LogCommand {
			m.Apply(&entry)
		}
	}
	return err
}
