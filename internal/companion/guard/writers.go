package guard

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// heldSuffix makes the name of the file with the suspended processes from Config.Presence.
const heldSuffix = ".held"

// writers stops the sessions that write on a primary that may have been replaced.
//
// A commit that waits for the commit gate must keep waiting. If its statement is cancelled, PostgreSQL
// reports success. If its session is ended, PostgreSQL does not. But in both cases the commit becomes
// visible, and its notifications are sent (SyncRepWaitForLSN in syncrep.c, CommitTransaction in xact.c).
// So the process of such a session is *held*: it is suspended with SIGSTOP, and handles no signal until it
// is released. While it waits, it has no lock on shared memory that would block other processes.
type writers struct {
	file  string        // lists the held processes for the guard of the next companion
	held  []int         // process IDs
	since time.Duration // when the first of them was held
}

const (
	// writersSQL lists the sessions that write or wait for a standby.
	writersSQL = `SELECT pid FROM pg_stat_activity
 WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND (backend_xid IS NOT NULL OR wait_event = 'SyncRep')`

	// sortWritersSQL returns those of the suspended sessions $1 that wait for a standby. It ends those that
	// are not about to do so. A session that writes WAL, or has just begun its statement, may be in the
	// middle of its commit. It is left for the next search.
	sortWritersSQL = `SELECT pid FROM pg_stat_activity WHERE pid = ANY($1) AND CASE
 WHEN wait_event_type = 'IPC' AND wait_event = 'SyncRep' THEN true
 WHEN backend_xid IS NULL THEN false
 WHEN wait_event_type IN ('Client', 'Lock') OR wait_event = 'PgSleep'
   OR coalesce(wait_event, '') !~* '^(wal|xact|commit|slru|syncrep|twophase)' AND state_change < clock_timestamp() - interval '50 ms'
 THEN pg_terminate_backend(pid) IS NULL
 ELSE false END`

	// sortLimit limits the time for which sessions are suspended for sortWritersSQL. One of them may
	// have a lock that the query needs.
	sortLimit = time.Second
)

// stop holds the sessions whose commit waits, and ends the other sessions that write. It suspends all of
// them first, so that none begins its commit after the decision to end it.
func (w *writers) stop(ctx context.Context, conn *pgx.Conn) error {
	found, err := queryPIDs(ctx, conn, writersSQL)
	if err != nil {
		return err
	}
	w.load()
	before := w.held
	found = slices.DeleteFunc(found, func(pid int) bool { return slices.Contains(before, pid) })
	if len(found) == 0 {
		return nil
	}
	w.store(slices.Concat(before, found)) // first, because this process may be killed
	var waiting []int
	if err = signalAll(found, syscall.SIGSTOP); err == nil {
		ctx, cancel := context.WithTimeoutCause(ctx, sortLimit, fmt.Errorf("no answer within %v", sortLimit))
		defer cancel()
		waiting, err = queryPIDs(ctx, conn, sortWritersSQL, found)
	}
	others := slices.DeleteFunc(found, func(pid int) bool { return slices.Contains(waiting, pid) })
	err = errors.Join(err, signalAll(others, syscall.SIGCONT))
	w.store(slices.Concat(before, waiting))
	return err
}

// release lets the held sessions continue. Their commits wait for the gate again.
func (w *writers) release() error {
	w.load()
	if len(w.held) == 0 {
		return nil
	}
	err := signalAll(w.held, syscall.SIGCONT)
	w.store(nil)
	return err
}

// overdue reports whether sessions have been held for stopAfter, and a client or an operator has tried to
// cancel or to end one of them. Without /proc it returns false.
func (w *writers) overdue() bool {
	return clock()-w.since >= stopAfter && slices.ContainsFunc(w.held, isInterrupted)
}

// isInterrupted reports whether SIGINT or SIGTERM is pending for a process (proc_pid_status(5)).
func isInterrupted(pid int) bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut(string(status), "\nShdPnd:")
	var pending uint64
	_, err = fmt.Sscanf(rest, "%x", &pending)
	return err == nil && pending&(1<<(syscall.SIGINT-1)|1<<(syscall.SIGTERM-1)) != 0
}

// load adds the processes that an earlier guard has held.
func (w *writers) load() {
	text, err := os.ReadFile(w.file)
	if err != nil {
		return
	}
	all := w.held
	for field := range strings.FieldsSeq(string(text)) {
		if pid, err := strconv.Atoi(field); err == nil && pid > 1 && !slices.Contains(all, pid) {
			all = append(all, pid)
		}
	}
	w.set(all)
}

// store sets the held processes, and writes them to the file. A full disk must not keep the guard from
// its work, so errors are ignored.
func (w *writers) store(pids []int) {
	w.set(pids)
	if len(pids) == 0 {
		_ = disk.RemoveFile(w.file)
		return
	}
	_ = os.WriteFile(w.file, []byte(strings.Trim(fmt.Sprint(pids), "[]")+"\n"), 0o600)
}

func (w *writers) set(pids []int) {
	if len(w.held) == 0 {
		w.since = clock()
	}
	w.held = pids
}

// signalAll sends a signal to those of the processes that still exist.
func signalAll(pids []int, sig syscall.Signal) (all error) {
	for _, pid := range pids {
		err := syscall.Kill(pid, sig)
		// After a restart of the machine, an ID in the file may belong to a process of another user.
		reusedID := sig == syscall.SIGCONT && errors.Is(err, fs.ErrPermission)
		if err != nil && !errors.Is(err, syscall.ESRCH) && !reusedID {
			all = errors.Join(all, fmt.Errorf("process %d: %w", pid, err))
		}
	}
	return all
}

func queryPIDs(ctx context.Context, conn *pgx.Conn, sql string, args ...any) ([]int, error) {
	rows, err := conn.Query(ctx, sql, args...)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[int])
}
