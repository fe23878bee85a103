package pgctl

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/wal"
)

// ErrNotClean means that a server was not shut down cleanly, so that its next start
// performs recovery.
var ErrNotClean = errors.New("was not shut down cleanly")

// A ClusterState is the state of a server in pg_control, as pg_controldata prints it.
type ClusterState string

// States of a server (DBState in pg_control.h). After a crash the file still has the
// state from before.
const (
	StateStartingUp         ClusterState = "starting up"
	StateShutDown           ClusterState = "shut down"
	StateShutDownInRecovery ClusterState = "shut down in recovery"
	StateShuttingDown       ClusterState = "shutting down"
	StateCrashRecovery      ClusterState = "in crash recovery"
	StateArchiveRecovery    ClusterState = "in archive recovery" // also the state of a running replica
	StateProduction         ClusterState = "in production"
)

// Clean reports whether the server was shut down cleanly, as a primary or as a replica.
func (s ClusterState) Clean() bool { return s == StateShutDown || s == StateShutDownInRecovery }

// Replica reports whether the server was a replica when the file was written. Its WAL may
// then continue on a newer timeline than that of its last checkpoint.
func (s ClusterState) Replica() bool {
	return s == StateShutDownInRecovery || s == StateArchiveRecovery
}

// ControlData is the content of pg_control. It is exact for a stopped server. For a
// running server it is as old as the last checkpoint.
type ControlData struct {
	SystemID    uint64
	State       ClusterState
	Checkpoint  wal.LSN      // position of the latest checkpoint record
	Redo        wal.LSN      // where recovery from that checkpoint begins
	Timeline    wal.Timeline // of the latest checkpoint
	Previous    wal.Timeline // the previous timeline, if the checkpoint began a new one; otherwise Timeline
	MinRecovery wal.Position // a replica is inconsistent before this position; zero if there is none
	BackupStart wal.LSN      // start of a base backup that was not recovered yet; otherwise zero
	WALLogHints bool
	Checksums   bool
	SegmentSize wal.SegmentSize
}

// CanRewind reports whether pg_rewind can be used on this server's files. It needs all
// block changes in the WAL, including hint bits.
func (c ControlData) CanRewind() bool { return c.WALLogHints || c.Checksums }

// Reached returns the newest timeline that the data files are known to have reached.
func (c ControlData) Reached() wal.Timeline { return max(c.Timeline, c.MinRecovery.Timeline) }

// ControlData reads pg_control with pg_controldata.
func (i *Instance) ControlData(ctx context.Context) (ControlData, error) {
	out, err := i.user.Output(ctx, i.Binaries().Program("pg_controldata"), "--pgdata", i.cfg.Dir)
	if err != nil {
		return ControlData{}, i.failed(err)
	}
	c, err := parseControlData(out)
	return c, i.failed(err)
}

// parseControlData parses the output of pg_controldata, PostgreSQL 13 to 19, in the
// locale C. A missing or unknown line is an error.
func parseControlData(text string) (c ControlData, err error) {
	lines := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(line, ":")
		lines[strings.TrimSpace(name)] = strings.TrimSpace(value)
	}
	f := controlFields{lines: lines}
	c = ControlData{
		SystemID:    f.number("Database system identifier", 64),
		State:       ClusterState(f.text("Database cluster state")),
		Checkpoint:  f.lsn("Latest checkpoint location"),
		Redo:        f.lsn("Latest checkpoint's REDO location"),
		Timeline:    wal.Timeline(f.number("Latest checkpoint's TimeLineID", 32)),
		Previous:    wal.Timeline(f.number("Latest checkpoint's PrevTimeLineID", 32)),
		MinRecovery: wal.Position{Timeline: wal.Timeline(f.number("Min recovery ending loc's timeline", 32)), LSN: f.lsn("Minimum recovery ending location")},
		BackupStart: f.lsn("Backup start location"),
		WALLogHints: f.text("wal_log_hints setting") == "on",
		Checksums:   f.number("Data page checksum version", 32) != 0,
		SegmentSize: wal.SegmentSize(f.number("Bytes per WAL segment", 64)),
	}
	if f.err == nil {
		f.err = c.SegmentSize.Check()
	}
	return c, f.err
}

// controlFields parses the lines of pg_controldata and keeps the first error.
type controlFields struct {
	lines map[string]string
	err   error
}

func (f *controlFields) text(name string) string {
	value, ok := f.lines[name]
	if !ok && f.err == nil {
		f.err = fmt.Errorf("pg_controldata does not print %q", name)
	}
	return value
}

func (f *controlFields) number(name string, bits int) uint64 {
	text := f.text(name)
	if f.err != nil {
		return 0
	}
	n, err := strconv.ParseUint(text, 10, bits)
	if err != nil {
		f.err = fmt.Errorf("pg_controldata: %s: %w", name, err)
	}
	return n
}

func (f *controlFields) lsn(name string) wal.LSN {
	text := f.text(name)
	if f.err != nil {
		return 0
	}
	l, err := wal.ParseLSN(text)
	if err != nil {
		f.err = fmt.Errorf("pg_controldata: %s: %w", name, err)
	}
	return l
}
