package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// ErrDataExchanged is the result of [Agent.Run] after a major upgrade or its rollback has given the server
// the files of another system. A new agent must continue: the relay and the gate remember WAL positions,
// which mean nothing in the other system.
var ErrDataExchanged = errors.New("agent: the data was exchanged for that of another major version")

// An upgrader does the node's part in a major upgrade. The part is derived from the assignment and the files
// alone, so every agent does it again. It is safe for concurrent use.
type upgrader struct {
	cfg      Config
	log      *slog.Logger
	pg       *pgctl.Instance
	host     upgraderHost
	relay    *relay.Relay
	gate     *gate
	promises *promises
	copier   *copier

	wake     chan struct{} // an element reports an assignment with work to do
	checking sync.Mutex    // held during CheckUpgrade

	mu   sync.Mutex
	done failover.UpgradeReport
}

// An upgraderHost is what an upgrader needs from the agent.
type upgraderHost interface {
	stateReader
	serverLocker
	Picture() failover.Report
	Stop(ctx context.Context, epoch failover.Epoch) failover.Stopped
	notifyLeader()
	readStopped(ctx context.Context) error
	resign()
}

func (w *upgrader) report() failover.UpgradeReport {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.done
}

// due reports whether the node has yet to do its part in the present stage of u.
func (w *upgrader) due(u failover.Upgrade) bool {
	done := w.report()
	return u.Stage != "" && (!done.Covers(u) || done.Err != "")
}

// noteAssignment starts the node's part in u, if that is due.
func (w *upgrader) noteAssignment(u failover.Upgrade) {
	if w.due(u) {
		notify(w.wake)
	}
}

// holds reports whether the server must be neither started nor cloned, because its data may be outdated.
func (w *upgrader) holds(u failover.Upgrade) bool {
	return u.Offline() || (u.Stage != failover.UpgradeFinished && w.due(u))
}

// finish records the result of the node's part, and reports whether that is news.
func (w *upgrader) finish(u failover.Upgrade, err error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.done
	w.done = (failover.UpgradeReport{Stage: u.Stage, Epoch: u.Epoch})
	if err != nil {
		w.done.Err = oneLine(err.Error())
	}
	return w.done != before
}

// addTo adds the node's part in u to its report.
func (w *upgrader) addTo(r *failover.Report, u failover.Upgrade) {
	r.Upgrade = w.report()
	switch {
	case u.Stage == failover.UpgradeRolledBack && u.NewSystemID != 0 && r.SystemID == u.NewSystemID:
		r.Ahead, r.Reason = false, strings.TrimSuffix(fmt.Sprintf("it returns to PostgreSQL %d: %s", u.From, r.Upgrade.Err), ": ")
	case !u.Offline() || r.Postgres == failover.ServerUp:
	case u.Stage == failover.UpgradeConverting && u.Node == r.Node:
		r.Reason = fmt.Sprintf("pg_upgrade copies its data for PostgreSQL %d", u.To)
	default:
		r.Reason = fmt.Sprintf("it is stopped for the upgrade to PostgreSQL %d", u.To)
	}
}

// CheckUpgrade returns an error if the node cannot change to another major version. It changes nothing.
// It returns the present version, the directory of the new programs, and the commands that use a WAL archive.
func (a *Agent) CheckUpgrade(ctx context.Context, major int) (from int, programs string, archive []string, err error) {
	return a.upgrade.check(ctx, major)
}

func (w *upgrader) check(ctx context.Context, major int) (from int, programs string, archive []string, err error) {
	w.checking.Lock()
	defer w.checking.Unlock()
	o, err := w.pg.CheckUpgrade(ctx, major)
	return w.pg.Major(), o.Programs.Dir, o.Archive, err
}

// HasFormerData reports whether the node has kept its data from before a major upgrade.
func (a *Agent) HasFormerData() bool { return a.pg.Data().Former() != "" }

// CheckFormerData returns an error if the node has such data, but could not start with it.
func (a *Agent) CheckFormerData() error { return a.pg.CheckFormer() }

// awaitUpgrade waits until an upgrade allows a clone, and returns the primary of that time. Without an
// upgrade it returns m. The log may name a ready primary before the assignment does. After the restart that
// follows setAside, it even names those of earlier epochs.
func (w *upgrader) awaitUpgrade(ctx context.Context, m failover.Member) (failover.Member, error) {
	upgrading := w.pg.Data().Former() != ""
	err := wait.Until(ctx, 20*time.Millisecond, func() (bool, error) {
		as := w.host.current().assignment
		held := w.holds(as.Upgrade)
		if upgrading = upgrading || held; !upgrading {
			return true, nil
		}
		m = as.Primary
		return !held && as.Phase == failover.PhaseReady, nil
	})
	return m, err
}

// upgradePause is the time after which a part of an upgrade that has failed is repeated.
const upgradePause = 2 * time.Second

// followUpgrade does the node's part in each stage of an upgrade. It returns ErrDataExchanged, or the cause
// when ctx ends.
func (w *upgrader) followUpgrade(ctx context.Context) error {
	for ctx.Err() == nil {
		node := w.host.current()
		u, mayLead := node.assignment.Upgrade, node.standing.mayLead(node.assignment) || node.standing.lacks != ""
		// The leader answers a failed conversion with a rollback. Before a conversion, it must have shown
		// which WAL the primary needs.
		converts := u.Stage == failover.UpgradeConverting
		cloning := u.Stage == failover.UpgradeFinished && !hasData(w.cfg.DataDir) // the clone needs the former configuration files
		awaitsLeader := converts && (w.report().Covers(u) || !mayLead)
		if !w.due(u) || cloning || awaitsLeader {
			select {
			case <-w.wake:
			case <-ctx.Done():
			}
			continue
		}
		before := w.pg.Major()
		err := w.doUpgradePart(ctx, u)
		if ctx.Err() != nil {
			break
		}
		if errors.Is(err, ErrDataExchanged) {
			return err
		}
		if err != nil && w.pg.Major() != before { // the next agent completes the exchange
			return fmt.Errorf("%w, with an error: %w", ErrDataExchanged, err)
		}
		if w.finish(u, err) && err != nil {
			w.log.WarnContext(ctx, "a step of the major upgrade has failed", "stage", string(u.Stage), "error", err)
		}
		if w.host.notifyLeader(); err != nil && !converts {
			wait.For(ctx, upgradePause)
		}
	}
	return context.Cause(ctx)
}

// doUpgradePart brings the files to the state that the stage of u asks for.
func (w *upgrader) doUpgradePart(ctx context.Context, u failover.Upgrade) error {
	switch u.Stage {
	case failover.UpgradeConverting:
		if u.Node != w.cfg.Name {
			return nil
		}
		return w.promises.duringEpoch(ctx, u.Epoch, func(ctx context.Context) error { return w.convert(ctx, u) })
	case failover.UpgradeSwitching, failover.UpgradeTrial:
		return w.setAside(ctx, u)
	case failover.UpgradeRolledBack:
		return w.rollBack(ctx, u)
	case failover.UpgradeFinished:
		return w.dropFormer(ctx)
	}
	return fmt.Errorf("agent: this release does not know the stage %q of an upgrade", u.Stage)
}

// dropFormer deletes the data of the old version.
func (w *upgrader) dropFormer(ctx context.Context) error {
	dir := w.pg.Data().Former()
	err := w.pg.Data().DropFormer()
	if err == nil && dir != "" && disk.Exists(dir) {
		w.log.WarnContext(ctx, "kept WAL that was never archived, or files that are not PostgreSQL's; remove the directory when you have saved them", "directory", dir)
	}
	return err
}

// convert stops the primary and runs pg_upgrade.
func (w *upgrader) convert(ctx context.Context, u failover.Upgrade) error {
	if w.gate.primaryEpoch() != 0 && w.pg.Running() {
		if done := w.host.Stop(ctx, u.Epoch); done.Err != "" {
			return fmt.Errorf("%s was not shut down cleanly: %s", w.cfg.Name, done.Err)
		}
	}
	if err := w.host.lockServer(ctx); err != nil {
		return err
	}
	defer w.host.unlockServer()
	if err := w.stopForUpgrade(ctx); err != nil || (w.pg.Major() == u.To && w.pg.Data().Former() != "") {
		return err
	}
	if lacks := w.host.current().standing.lacks; lacks != "" {
		return fmt.Errorf("%s cannot be upgraded: %s", w.cfg.Name, lacks)
	}
	if system, err := w.storedSystem(ctx); err != nil || system != u.OldSystemID {
		return errors.Join(fmt.Errorf("%s does not have the data of the cluster", w.cfg.Name), err)
	}
	// Upgrade recovers a server that has crashed, or that stopForUpgrade has had to stop immediately.
	if c, err := w.pg.ControlData(ctx); err != nil || (!c.State.Clean() && w.pg.Data().HasUnlogged()) {
		return cmp.Or(err, fmt.Errorf("%s was not shut down cleanly, so its unlogged tables are empty", w.cfg.Name))
	}
	w.log.InfoContext(ctx, "running pg_upgrade", "from", u.From, "to", u.To)
	if err := w.pg.Upgrade(ctx, u.To); err != nil {
		return err
	}
	w.log.InfoContext(ctx, "upgraded the data", "to", u.To, "former", w.pg.Data().Former())
	return ErrDataExchanged
}

// stopForUpgrade ends the server, and everything else that uses its files. The caller holds serverLock.
func (w *upgrader) stopForUpgrade(ctx context.Context) error {
	w.host.resign() // the guard must leave the servers of pg_upgrade alone
	if err := w.pg.AbandonUpgrade(ctx); err != nil {
		return err
	}
	if _, err := w.pg.Adopt(ctx); err != nil {
		return err
	}
	patient, cancel := context.WithTimeout(ctx, stopBudget)
	defer cancel()
	// After its last checkpoint, a primary would wait for the gate, which confirms nothing any more.
	if !w.cfg.isReplica() && w.pg.Running() {
		w.pg.StopWriting(patient, nil) //nolint:errcheck // pg_control shows whether the shutdown was clean
	}
	if !w.cfg.isReplica() || w.pg.Stop(patient, pgctl.Fast) != nil {
		if err := w.pg.HardStop(ctx, time.Second); err != nil {
			return err
		}
	}
	return w.pg.Settle(ctx)
}

// storedSystem returns the system identifier in the server's files; 0 if there is no data.
func (w *upgrader) storedSystem(ctx context.Context) (uint64, error) {
	if !hasData(w.cfg.DataDir) {
		return 0, nil
	}
	c, err := w.pg.ControlData(ctx)
	return c.SystemID, err
}

// lockFiles takes serverLock, completes an interrupted exchange of files, and returns the system identifier
// in them. It ends a clone, which would hold the lock for long. After an error the lock is not held.
func (w *upgrader) lockFiles(ctx context.Context, u failover.Upgrade) (system uint64, err error) {
	w.copier.interrupt(errors.New("a major upgrade has reached another stage"))
	if err := w.host.lockServer(ctx); err != nil {
		return 0, err
	}
	if err = errors.Join(w.pg.AbandonUpgrade(ctx), w.pg.Settle(ctx)); err == nil {
		system, err = w.storedSystem(ctx)
		switch {
		case err != nil && !u.Offline() && ctx.Err() == nil:
			system, err = unreadable, nil // the node must remain able to clone
		case system != 0 && system != w.host.Picture().SystemID && !w.pg.Running():
			err = w.host.readStopped(ctx) // the files were incomplete when the agent started
		}
	}
	if err != nil {
		w.host.unlockServer()
	}
	return system, err
}

// unreadable stands for the system identifier of damaged data. A real one contains the time of initdb.
const unreadable = 1

// setAside moves the data of the old version out of the data directory, so that no program can start it.
// The node is then cloned like any node without data.
func (w *upgrader) setAside(ctx context.Context, u failover.Upgrade) error {
	system, err := w.lockFiles(ctx, u)
	if err != nil {
		return err
	}
	defer w.host.unlockServer()
	hasConverted := u.Node == w.cfg.Name && u.Offline()
	if hasConverted && (w.pg.Major() != u.To || w.pg.Data().Former() == "") {
		return errors.New("its upgraded data is gone; run helios upgrade rollback")
	}
	if system != u.OldSystemID {
		return w.checkRelayed(system, u.OldSystemID)
	}
	if err := w.stopForUpgrade(ctx); err != nil {
		return err
	}
	if err := w.pg.SetAside(ctx); err != nil {
		return err
	}
	w.log.InfoContext(ctx, "moved the data of the old major version aside", "former", w.pg.Data().Former())
	if err := w.promises.change(func(p *promise) { p.WALEpoch = 0 }); err != nil { // the new system's history lacks that epoch
		return err
	}
	return ErrDataExchanged
}

// checkRelayed returns ErrDataExchanged if the node has no data, but its relay has WAL of a retired system,
// as during a first clone. That relay would refuse every later primary.
func (w *upgrader) checkRelayed(stored, retired uint64) error {
	if stored == 0 && w.relay.Status().System == strconv.FormatUint(retired, 10) {
		return ErrDataExchanged
	}
	return nil
}

// rollBack gives the server the data of the old version back. A node that has none is emptied, and then
// cloned.
func (w *upgrader) rollBack(ctx context.Context, u failover.Upgrade) error {
	system, err := w.lockFiles(ctx, u)
	if err != nil {
		return err
	}
	defer w.host.unlockServer()
	if system == u.OldSystemID {
		return w.pg.Data().DropFormer() // the record of an exchange that has not begun, or was undone
	}
	if w.pg.Data().Former() == "" && (system == 0 || system != u.NewSystemID) {
		return w.checkRelayed(system, u.NewSystemID)
	}
	if err := w.stopForUpgrade(ctx); err != nil {
		return err
	}
	// Each node may have the last copy of the writes that the rollback loses, and the old data may not start.
	keep := system != 0 && u.NewSystemID != 0
	if err := w.promises.setCatchUp(wal.Position{}); err != nil { // a position of the new system would keep the old data out of elections
		return err
	}
	kept, err := w.pg.RestoreFormer(ctx, keep)
	if err != nil {
		return err
	}
	w.log.InfoContext(ctx, "put the data of the old major version back", "major", u.From, "kept", kept)
	return ErrDataExchanged
}
