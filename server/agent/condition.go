package agent

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pglog"
	"github.com/heliosdb/helios/topology"
)

// A condition contains what the companion has observed about its node, besides role and WAL positions.
// Agent.mu guards it. Its slices and maps are replaced and never changed, because reports share them.
type condition struct {
	admission admission
	activity  activity
	disks     diskCondition
	logins    []topology.Problem
	config    configCondition
	replay    replayWaitKind
	stalled   string        // why commits wait for standbys; "" if they do not
	failure   string        // why the server has ended or did not start; "" if it has run for failureMemory since
	upSince   time.Duration // when the running server was first seen to answer after the failure; 0 before
}

// checkupInterval is the time between two cheap checks of the node. The expensive checks run when
// the cheap ones show a change.
const checkupInterval = time.Second

// addConditionLocked adds the condition of the node to a report that is otherwise complete.
func (a *Agent) addConditionLocked(r *failover.Report) {
	c, answers := &a.condition, r.Postgres == failover.ServerUp
	r.Problems = slices.Concat(c.disks.problems, a.parameters.Problems())
	if c.failure != "" {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "postgres_ended", What: "PostgreSQL has ended: " + c.failure,
			Fix: "correct the cause; the companion starts PostgreSQL again, and PostgreSQL's log has the details",
		})
	}
	if answers {
		a.addAnsweringLocked(r)
	}
	// The leader replaces a primary that is starting for longer than promote_budget. The server is
	// not stopped for this, so a long recovery can finish if no other node takes over.
	switch refusal := a.refusalLocked(); {
	case refusal == "":
	case answers:
		r.Postgres = failover.ServerStarting
		if !r.Ahead {
			r.Reason = refusal
		}
		r.Problems = append(r.Problems, topology.Problem{
			Code: "refuses_sessions", What: refusal,
			Fix: "see PostgreSQL's log; wait for the end of a recovery, and end a shutdown that waits for clients with pg_ctl stop -m fast",
		})
	case r.Postgres == failover.ServerStarting:
		r.Reason = cmp.Or(r.Reason, refusal)
	}
	r.Reason = pglog.OneLine(r.Reason)
}

// addAnsweringLocked adds what is known only about a server that answers.
func (a *Agent) addAnsweringLocked(r *failover.Report) {
	c := &a.condition
	r.Problems, r.Compared = append(r.Problems, c.logins...), c.config.compared
	r.NextStart = a.process.next
	r.TransactionRate = c.activity.rate
	if why := c.admission.denial; why != "" {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "no_session", What: "PostgreSQL refuses new sessions of its companion: " + why,
			Fix: "if there are too many clients, end some, and let applications log in as other roles than the superuser; otherwise correct pg_hba.conf or the role",
		})
	}
	if lines, wrong := strings.CutPrefix(a.configError, failover.ReasonConfig); wrong {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "config_file", What: "PostgreSQL's configuration files have errors: " + lines, Fix: "correct the line, and run SELECT pg_reload_conf()",
		})
	}
	if r.Primary {
		a.addWritesLocked(r)
		return
	}
	r.ReplayAge, r.Unfit = a.facts.ReplayAge, a.unfitLocked()
	if c.replay == waitsForDelay { // the last commit may be much older, but the next one is not
		r.ReplayAge = min(r.ReplayAge, topology.ParseDelay(a.facts.Delay))
	}
	if problem, ok := c.replay.problem(a.facts); ok && !r.Streaming {
		r.Problems, r.Reason = append(r.Problems, problem), cmp.Or(r.Reason, problem.What)
	}
}

// addWritesLocked adds why a primary that answers takes no writes.
func (a *Agent) addWritesLocked(r *failover.Report) {
	c := &a.condition
	if c.stalled != "" {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "commits_wait", What: c.stalled,
			Fix: "start or repair a standby; to acknowledge commits that only the primary has, run helios settings set min_replicas=0",
		})
	}
	if c.config.readOnly != "" {
		r.Problems = append(r.Problems, topology.Problem{Code: "read_only", What: c.config.readOnly, Fix: "remove the setting, and run SELECT pg_reload_conf()"})
	}
	r.NoWrites = cmp.Or(c.disks.dataFull, c.stalled, c.config.readOnly)
	if r.NoWrites != "" && (r.Reason == "" || r.Reason == a.configError) {
		r.Reason = r.NoWrites
	}
}

// unfitLocked returns why a standby must not take over in a switchover; "" if it may. A failover
// does not ask for this, because such a primary is better than none.
func (a *Agent) unfitLocked() string {
	delayed := ""
	if delay := a.delayLocked(); delay != "" {
		delayed = "its replay is delayed by " + delay + ": remove apply_delay or recovery_min_apply_delay there"
	}
	return cmp.Or(a.configError, a.condition.disks.unusable, a.condition.config.readOnly, delayed)
}

// checkTakeover returns an error if a standby must not take over in a switchover.
func (a *Agent) checkTakeover(ctx context.Context) error {
	if err := a.readServer(ctx); err != nil {
		return err
	}
	a.readConfigErrors(ctx)
	a.mu.Lock()
	defer a.mu.Unlock()
	return errorOf(cmp.Or(a.refusalLocked(), a.unfitLocked()))
}

// failureMemory is how long a server must answer until its last failure is no longer reported. A
// server that ends again and again may answer for a moment after each start.
const failureMemory = 3 * time.Second

// noteFailureLocked records why the server has ended or did not start.
func (a *Agent) noteFailureLocked(cause string) {
	a.condition.failure, a.condition.upSince = cause, 0
}

// noteStartFailureLocked records why the server did not start.
func (a *Agent) noteStartFailureLocked() {
	// The error of the start quotes only the server's output, and not the file of the logging collector.
	if end := pglog.EndOf(a.cfg.DataDir, ""); strings.Contains(a.reason, "logging collector") && end.Cause != "" {
		a.reason = "PostgreSQL could not be started: " + end.Cause
	}
	a.noteFailureLocked(pglog.OneLine(a.reason))
}

// forgetFailure drops the last failure when the server has answered for long enough.
func (a *Agent) forgetFailure() {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch c, now := &a.condition, a.clock(); {
	case c.failure == "" || !a.process.known:
	case c.upSince == 0:
		c.upSince = now
	case now-c.upSince >= failureMemory:
		c.failure = ""
	}
}
