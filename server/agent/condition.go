package agent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pglog"
	"github.com/heliosdb/helios/server/internal/diskwatch"
	"github.com/heliosdb/helios/topology"
)

// A condition contains what the companion has observed about its node, besides role and WAL positions.
// Its slices and maps are replaced and never changed, because reports share them.
type condition struct {
	admission  admission
	activity   activity
	disks      diskCondition
	diskStall  diskwatch.Condition
	logins     []topology.Problem
	restore    []topology.Problem // of restore_command
	config     configCondition
	replay     replayWaitKind
	stalled    string        // why commits wait for standbys; "" if they do not
	failure    string        // why the server has ended or did not start; "" if it has run for failureMemory since
	failureLog string        // the file with the details of failure
	upSince    time.Duration // when the running server was first seen to answer after the failure; 0 before

	frozenReceiver int // process ID of a walreceiver that no longer runs; 0 if there is none
	archive        archiveTrial
	recovery       recovery
	shutdownHangs  bool // only an immediate shutdown would end it, and that would empty unlogged tables
}

// addTo adds the condition of the node to a report that is otherwise complete.
// The parameter delay is the server's delay as a standby, and parameters are the problems of the
// cluster's parameters on this node.
func (c *condition) addTo(r *failover.Report, node nodeState, delay string, parameters []topology.Problem) {
	answers := r.Postgres == failover.ServerUp
	r.Problems = slices.Concat(c.disks.problems, c.restore, parameters)
	r.Saved = c.disks.saved
	r.DiskStall, r.DiskWorks = c.diskStall.Stall, c.diskStall.Works
	r.Vitals.DiskMB, r.Vitals.DiskUsed = c.disks.sizeMB, c.disks.usedPercent
	if c.failure != "" {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "postgres_ended", What: "PostgreSQL has ended: " + c.failure,
			Fix: "read " + c.failureLog + ", and correct the cause; the companion then starts PostgreSQL again",
		})
	}
	if answers {
		c.addAnswering(r, node, delay)
	}
	// The leader replaces a primary that is starting for longer than promote_budget. The server is
	// not stopped for this, so a long recovery can finish if no other node takes over.
	switch refusal := c.admission.problem(); {
	case refusal == "":
	case answers:
		r.Postgres = failover.ServerStarting
		if !r.Ahead {
			r.Reason = refusal
		}
		r.Problems = append(r.Problems, c.admission.finding(r.Node))
	case r.Postgres == failover.ServerStarting:
		r.Reason = cmp.Or(r.Reason, refusal)
		if c.admission.cause > causePhase {
			r.StartedAt, r.Problems = node.postmasterStart(), append(r.Problems, c.admission.finding(r.Node))
		}
	}
	if c.shutdownHangs {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "shutdown_hangs", What: "the shutdown of PostgreSQL makes no progress, and an immediate one would empty its unlogged tables",
			Fix: "look for the process of PostgreSQL that does not end; to give up the rows of unlogged tables, run pg_ctl stop -m immediate",
		})
	}
	r.Reason = pglog.OneLine(r.Reason)
}

// addAnswering adds what is known only about a server that answers.
func (c *condition) addAnswering(r *failover.Report, node nodeState, delay string) {
	r.Problems, r.Compared = slices.Concat(r.Problems, c.logins, c.config.risks), c.config.compared
	r.NextStart = node.process.next
	r.TransactionRate, r.Vitals.Version = c.activity.rate, c.activity.version
	if c.admission.denial == "" && c.admission.refusal == "" { // they are counted in a new session
		r.Vitals.Connections, r.Vitals.MaxConnections = c.activity.connections, c.activity.maxConnections
		if c.activity.isFull() {
			r.Problems = append(r.Problems, topology.Problem{
				Code: "too_many_connections", What: "PostgreSQL has no free connection for applications",
				Fix: "end idle sessions, lower the size of the applications' pools, or raise max_connections",
			})
		}
	}
	if why := c.admission.denial; why != "" {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "no_session", What: "PostgreSQL refuses new sessions of its companion: " + why,
			Fix: "if there are too many clients, end some, and let applications log in as other roles than the superuser; otherwise correct pg_hba.conf or the role",
		})
	}
	if lines, wrong := strings.CutPrefix(c.config.errors, failover.ReasonConfig); wrong {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "config_file", What: "PostgreSQL's configuration files have errors: " + lines, Fix: "correct the line, and run SELECT pg_reload_conf()",
		})
	}
	if r.Primary && c.config.restored {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "restored", What: "the cluster was restored from a backup, and archives no WAL, unlike its source",
			Fix: "set up backups with an archive of their own; to do without, remove helios.restored from postgresql.conf on all nodes, and reload",
		})
	}
	if r.Primary {
		c.addWrites(r)
		return
	}
	r.ReplayAge, r.Unfit = node.facts.ReplayAge, c.unfit(delay)
	if c.replay == waitsForDelay { // the last commit may be much older, but the next one is not
		r.ReplayAge = min(r.ReplayAge, topology.ParseDelay(node.facts.Delay))
	}
	if c.frozenReceiver != 0 {
		r.Streaming, r.Reason = false, cmp.Or(r.Reason, "its WAL receiver is frozen")
		r.Problems = append(r.Problems, topology.Problem{
			Code: "receiver_frozen", What: "its WAL receiver is frozen",
			Fix: fmt.Sprintf("the companion has asked the process %d to end; if this lasts, check the disk of pg_wal", c.frozenReceiver),
		})
	}
	if problem, ok := c.replay.problem(node.facts); ok && !r.Streaming {
		r.Problems, r.Reason = append(r.Problems, problem), cmp.Or(r.Reason, problem.What)
	}
}

// addWrites adds why a primary that answers takes no writes.
func (c *condition) addWrites(r *failover.Report) {
	if c.stalled != "" {
		r.Problems = append(r.Problems, topology.Problem{
			Code: "commits_wait", What: c.stalled,
			Fix: "start or restart the standbys that helios status shows as down or behind; to acknowledge commits that only the primary has, run helios settings set min_replicas=0",
		})
	}
	if c.config.readOnly != "" {
		r.Problems = append(r.Problems, topology.Problem{Code: "read_only", What: c.config.readOnly, Fix: "remove the setting, and run SELECT pg_reload_conf()"})
	}
	r.NoWrites = cmp.Or(c.disks.dataFull, c.stalled, c.config.readOnly)
	if c.diskStall.CommitsWait {
		r.Problems, r.NoWrites = append(r.Problems, diskStalled), diskStalled.What
	}
	if r.NoWrites != "" && (r.Reason == "" || r.Reason == c.config.errors) {
		r.Reason = r.NoWrites
	}
}

// unfit returns why a standby must not take over in a switchover; "" if it may. A failover
// does not ask for this, because such a primary is better than none.
func (c *condition) unfit(delay string) string {
	delayed := ""
	if delay != "" {
		delayed = "its replay is delayed by " + delay + ": remove apply_delay or recovery_min_apply_delay there"
	}
	return cmp.Or(c.config.errors, c.disks.unusable, c.config.readOnly, delayed)
}
