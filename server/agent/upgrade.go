package agent

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// ErrDataExchanged is the result of [Agent.Run] after a major upgrade or its rollback has given the server
// the files of another system. A new agent must continue: the relay and the gate remember WAL positions,
// which mean nothing in the other system.
var ErrDataExchanged = errors.New("agent: the data was exchanged for that of another major version")

// upgradeWork is the node's part in a major upgrade. The part is derived from the assignment and the files
// alone, so every agent does it again. It is safe for concurrent use.
type upgradeWork struct {
	wake     chan struct{} // an element reports an assignment with work to do
	checking sync.Mutex    // held during CheckUpgrade

	mu   sync.Mutex
	done failover.UpgradeReport
}

func (w *upgradeWork) report() failover.UpgradeReport {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.done
}

// due reports whether the node has yet to do its part in the present stage of u.
func (w *upgradeWork) due(u failover.Upgrade) bool {
	done := w.report()
	return u.Stage != "" && (!done.Covers(u) || done.Err != "")
}

// holds reports whether the server must be neither started nor cloned, because its data may be outdated.
func (w *upgradeWork) holds(u failover.Upgrade) bool {
	return u.Offline() || (u.Stage != failover.UpgradeFinished && w.due(u))
}

// finish records the result of the node's part, and reports whether that is news.
func (w *upgradeWork) finish(u failover.Upgrade, err error) bool {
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
func (w *upgradeWork) addTo(r *failover.Report, u failover.Upgrade) {
	switch r.Upgrade = w.report(); {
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
	a.upgrade.checking.Lock()
	defer a.upgrade.checking.Unlock()
	o, err := a.pg.CheckUpgrade(ctx, major)
	return a.pg.Major(), o.Programs.Dir, o.Archive, err
}

// HasFormerData reports whether the node has kept its data from before a major upgrade.
func (a *Agent) HasFormerData() bool { return a.pg.Former() != "" }

// awaitUpgrade waits until an upgrade allows a clone, and returns the primary of that time. Without an
// upgrade it returns m. The log may name a ready primary before the assignment does. After the restart that
// follows setAside, it even names those of earlier epochs.
func (a *Agent) awaitUpgrade(ctx context.Context, m failover.Member) (failover.Member, error) {
	upgrading := a.pg.Former() != ""
	err := wait.Until(ctx, 20*time.Millisecond, func() (bool, error) {
		a.mu.Lock()
		as := a.assignment
		a.mu.Unlock()
		held := a.upgrade.holds(as.Upgrade)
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
func (a *Agent) followUpgrade(ctx context.Context) error {
	for ctx.Err() == nil {
		a.mu.Lock()
		as, mayLead := a.assignment, a.standing.mayLead(a.assignment) || a.standing.lacks != ""
		a.mu.Unlock()
		u := as.Upgrade
		// The leader answers a failed conversion with a rollback. Before a conversion, it must have shown
		// which WAL the primary needs.
		converts := u.Stage == failover.UpgradeConverting
		cloning := u.Stage == failover.UpgradeFinished && !a.HasData() // the clone needs the former configuration files
		if !a.upgrade.due(u) || cloning || (converts && (a.upgrade.report().Covers(u) || !mayLead)) {
			select {
			case <-a.upgrade.wake:
			case <-ctx.Done():
			}
			continue
		}
		before := a.pg.Major()
		err := a.doUpgradePart(ctx, u)
		if ctx.Err() != nil {
			break
		}
		if errors.Is(err, ErrDataExchanged) {
			return err
		}
		if err != nil && a.pg.Major() != before { // the next agent completes the exchange
			return fmt.Errorf("%w, with an error: %w", ErrDataExchanged, err)
		}
		if a.upgrade.finish(u, err) && err != nil {
			a.log.WarnContext(ctx, "a step of the major upgrade has failed", "stage", string(u.Stage), "error", err)
		}
		if a.notifyLeader(); err != nil && !converts {
			wait.For(ctx, upgradePause)
		}
	}
	return context.Cause(ctx)
}

// doUpgradePart brings the files to the state that the stage of u asks for.
func (a *Agent) doUpgradePart(ctx context.Context, u failover.Upgrade) error {
	switch u.Stage {
	case failover.UpgradeConverting:
		if u.Node != a.cfg.Name {
			return nil
		}
		return a.duringEpoch(ctx, u.Epoch, func(ctx context.Context) error { return a.convert(ctx, u) })
	case failover.UpgradeSwitching, failover.UpgradeTrial:
		return a.setAside(ctx, u)
	case failover.UpgradeRolledBack:
		return a.rollBack(ctx, u)
	case failover.UpgradeFinished:
		return a.pg.DropFormer()
	}
	return fmt.Errorf("agent: this release does not know the stage %q of an upgrade", u.Stage)
}

// convert stops the primary and runs pg_upgrade.
func (a *Agent) convert(ctx context.Context, u failover.Upgrade) error {
	if a.gate.primaryEpoch() != 0 && a.pg.Running() {
		a.Stop(ctx, u.Epoch) // if the shutdown is not clean, Upgrade recovers the server
	}
	if err := a.lockServer(ctx); err != nil {
		return err
	}
	defer a.unlockServer()
	if err := a.stopForUpgrade(ctx); err != nil || (a.pg.Major() == u.To && a.pg.Former() != "") {
		return err
	}
	a.mu.Lock()
	lacks := a.standing.lacks
	a.mu.Unlock()
	if lacks != "" {
		return fmt.Errorf("%s cannot be upgraded: %s", a.cfg.Name, lacks)
	}
	if system, err := a.storedSystem(ctx); err != nil || system != u.OldSystemID {
		return errors.Join(fmt.Errorf("%s does not have the data of the cluster", a.cfg.Name), err)
	}
	a.log.InfoContext(ctx, "running pg_upgrade", "from", u.From, "to", u.To)
	if err := a.pg.Upgrade(ctx, u.To); err != nil {
		return err
	}
	a.log.InfoContext(ctx, "upgraded the data", "to", u.To, "former", a.pg.Former())
	return ErrDataExchanged
}

// stopForUpgrade ends the server, and everything else that uses its files. The caller holds serverLock.
func (a *Agent) stopForUpgrade(ctx context.Context) error {
	a.lease.GiveBack(a.clock())
	a.gate.setEpoch(0)
	notify(a.ordersChanged) // the guard must leave the servers of pg_upgrade alone
	if err := a.pg.AbandonUpgrade(ctx); err != nil {
		return err
	}
	if _, err := a.pg.Adopt(ctx); err != nil {
		return err
	}
	patient, cancel := context.WithTimeout(ctx, stopBudget)
	defer cancel()
	// The orderly stop of a primary would wait for the gate, which confirms nothing any more.
	if !a.isReplica() || a.pg.Stop(patient, pgctl.Fast) != nil {
		if err := a.pg.HardStop(ctx, time.Second); err != nil {
			return err
		}
	}
	a.awaitArchiving(ctx)
	return a.pg.Settle(ctx)
}

// storedSystem returns the system identifier in the server's files; 0 if there is no data.
func (a *Agent) storedSystem(ctx context.Context) (uint64, error) {
	if !hasData(a.cfg.DataDir) {
		return 0, nil
	}
	c, err := a.pg.ControlData(ctx)
	return c.SystemID, err
}

// lockFiles takes serverLock, completes an interrupted exchange of files, and returns the system identifier
// in them. It ends a clone, which would hold the lock for long. After an error the lock is not held.
func (a *Agent) lockFiles(ctx context.Context, u failover.Upgrade) (system uint64, err error) {
	a.mu.Lock()
	if a.copying.from != "" {
		a.copying.stop(errors.New("a major upgrade has reached another stage"))
	}
	a.mu.Unlock()
	if err := a.lockServer(ctx); err != nil {
		return 0, err
	}
	if err = errors.Join(a.pg.AbandonUpgrade(ctx), a.pg.Settle(ctx)); err == nil {
		system, err = a.storedSystem(ctx)
		switch {
		case err != nil && !u.Offline() && ctx.Err() == nil:
			system, err = unreadable, nil // the node must remain able to clone
		case system != 0 && system != a.Picture().SystemID && !a.pg.Running():
			err = a.readStopped(ctx) // the files were incomplete when the agent started
		}
	}
	if err != nil {
		a.unlockServer()
	}
	return system, err
}

// unreadable stands for the system identifier of damaged data. A real one contains the time of initdb.
const unreadable = 1

// setAside moves the data of the old version out of the data directory, so that no program can start it.
// The node is then cloned like any node without data.
func (a *Agent) setAside(ctx context.Context, u failover.Upgrade) error {
	system, err := a.lockFiles(ctx, u)
	if err != nil {
		return err
	}
	defer a.unlockServer()
	if u.Node == a.cfg.Name && u.Offline() && (a.pg.Major() != u.To || a.pg.Former() == "") {
		return errors.New("its upgraded data is gone; run helios upgrade rollback")
	}
	if system != u.OldSystemID {
		return a.checkRelayed(system, u.OldSystemID)
	}
	if err := a.stopForUpgrade(ctx); err != nil {
		return err
	}
	if err := a.pg.SetAside(ctx); err != nil {
		return err
	}
	a.log.InfoContext(ctx, "moved the data of the old major version aside", "former", a.pg.Former())
	if err := a.promises.change(func(p *promise) { p.WALEpoch = 0 }); err != nil { // the new system's history lacks that epoch
		return err
	}
	return ErrDataExchanged
}

// checkRelayed returns ErrDataExchanged if the node has no data, but its relay has WAL of a retired system,
// as during a first clone. That relay would refuse every later primary.
func (a *Agent) checkRelayed(stored, retired uint64) error {
	if stored == 0 && a.relay.Status().System == strconv.FormatUint(retired, 10) {
		return ErrDataExchanged
	}
	return nil
}

// rollBack gives the server the data of the old version back. A node that has none is emptied, and then
// cloned.
func (a *Agent) rollBack(ctx context.Context, u failover.Upgrade) error {
	system, err := a.lockFiles(ctx, u)
	if err != nil {
		return err
	}
	defer a.unlockServer()
	if system == u.OldSystemID {
		return a.pg.DropFormer() // the record of an exchange that has not begun, or was undone
	}
	if a.pg.Former() == "" && (system == 0 || system != u.NewSystemID) {
		return a.checkRelayed(system, u.NewSystemID)
	}
	if err := a.stopForUpgrade(ctx); err != nil {
		return err
	}
	// A primary of the new version has the writes that the rollback loses. Data of another cluster is
	// never deleted either.
	keep := system != 0 && u.NewSystemID != 0 && (!a.isReplica() || system != u.NewSystemID)
	if err := a.setCatchUp(wal.Position{}); err != nil { // a position of the new system would keep the old data out of elections
		return err
	}
	kept, err := a.pg.RestoreFormer(ctx, keep)
	if err != nil {
		return err
	}
	a.log.InfoContext(ctx, "put the data of the old major version back", "major", u.From, "kept", kept)
	return ErrDataExchanged
}
