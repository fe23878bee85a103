package agent

import (
	"context"
	"errors"
	"fmt"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/wal"
)

// A standing is how the server's data relates to that of the other nodes.
type standing struct {
	read   bool   // the data directory was read since the agent's start
	served bool   // since the agent's start, the server has had a lease or was promoted
	lacks  string // see failover.Report.Lacks
	ahead  string // why the data must not be replaced, with the remedy; "" if it may be
}

// mayLead reports whether the server may act as the primary under the assignment.
func (s standing) mayLead(as failover.Assignment) bool {
	return s.lacks == "" && (s.served || !as.Listening)
}

// checkMarks notes whether the server's WAL contains the marks, and returns why not. A primary that
// lacks one loses its lease at once, and the next step stops it.
func (a *Agent) checkMarks(marks []failover.Mark) string {
	a.mu.Lock()
	own, system := a.facts.Timeline, a.facts.SystemID
	a.mu.Unlock()
	lacks := ""
	if a.cfg.otherCluster(system) == "" { // otherwise the system identifier tells the leader more
		lacks = a.files.lacks(marks, own)
	}
	if lacks != "" {
		a.lease.GiveBack(a.clock())
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if (lacks == "") != (a.standing.lacks == "") {
		a.notifyLeaderLocked()
	}
	a.standing.lacks = lacks
	return lacks
}

// errLacks is part of the error of a promotion that was refused because the server lacks a mark.
var errLacks = errors.New("agent: the server may not be the primary")

// requireMarks returns an error unless the server's WAL contains the marks.
func (a *Agent) requireMarks(marks []failover.Mark) error {
	if lacks := a.checkMarks(marks); lacks != "" {
		return fmt.Errorf("%w: %s", errLacks, lacks)
	}
	return nil
}

// stopLacking ends a primary that lacks WAL of the cluster. It would show old data, and write other
// WAL in the place of what it lacks.
func (a *Agent) stopLacking(ctx context.Context) error {
	a.log.ErrorContext(ctx, "the primary lacks WAL that other nodes have: stopping PostgreSQL", "because", a.Picture().Lacks)
	return a.pg.HardStop(ctx, endGrace)
}

// addEvidence adds what the server's files show to a report. f are the facts that it is based on.
func (a *Agent) addEvidence(r *failover.Report, f facts) {
	r.Major, r.Began = a.files.major(), a.files.began(f.Timeline)
	if r.Postgres != failover.ServerDiverged && !a.promises.get().ForeignWAL {
		r.Mark = a.files.mark(f.position(), r.Began)
	}
}

// addStandingLocked adds the standing to a report.
func (a *Agent) addStandingLocked(r *failover.Report) {
	s := a.standing
	r.Reading, r.Lacks, r.Ahead = !s.read, s.lacks, s.ahead != ""
	switch cluster := a.assignment.Major; {
	case cluster != 0 && a.cfg.otherCluster(r.SystemID) != "" && a.files.major() > cluster:
		r.Ahead, r.Reason = true, failover.Upgraded(cluster, a.files.major())
	case r.Ahead:
		r.Reason = s.ahead
	case s.lacks != "":
		r.Reason, r.GivesBack, r.WantsLease = s.lacks, true, false
	}
}

// noteAhead records why the data must not be replaced; "" if it may be.
func (a *Agent) noteAhead(why string) {
	if why != "" {
		why += fmt.Sprintf("; it may have the only copy of acknowledged commits: save them, or make it the primary with helios failover --force %s", a.cfg.Name)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.standing.ahead = why
}

// isForeign reports whether a standby at p is on a timeline that the cluster never began. Only a
// local copy of the log that has the assignment's timeline can tell.
func (a *Agent) isForeign(as failover.Assignment, p wal.Position) bool {
	if a.cfg.State == nil || as.Phase != failover.PhaseReady {
		return false
	}
	s := a.cfg.State()
	return s.Epoch == as.Epoch && s.Phase == as.Phase && s.Foreign(a.promises.get().WALEpoch, p.Timeline, a.files.began(p.Timeline))
}
