package doctor

import (
	"cmp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// consequences says why each problem that a companion reports matters, by its code.
var consequences = map[string]string{
	"commits_wait":           "no write is acknowledged",
	"certificate":            whyCertificate,
	"client_refused":         "a consumer that is refused gets no changes, and its slot retains WAL",
	"consumers_wait":         "they get no changes and cannot log in, and their slots retain WAL",
	"port_closed":            "consumers get no changes, and their slots retain WAL",
	"config_file":            whyConfigFile,
	"disk_missing":           "PostgreSQL cannot read the data there, and may not start again",
	"disk_space":             whyDiskSpace,
	"disk_stalled":           "no write is acknowledged; the primary is replaced if its disk does not move for max_disk_stall",
	"gate_taken":             "another client may confirm commits in place of the companion, so a failover may lose them",
	"lost_commits":           "clients may have been told that these commits have succeeded",
	"md5_login":              "a false server could learn a hash with which it can log in",
	"read_only_database":     "writes to them fail, and drivers wait for a primary that takes them",
	"receiver_frozen":        "its data becomes outdated, it lacks commits if it is promoted, and it cannot confirm commits in semisync",
	"slot_ahead":             "the consumer may keep rows that the cluster does not have",
	"vacuum_held":            "dead rows are not removed, so tables grow and queries become slower",
	"slot_dropped":           "its consumer cannot continue, because it would miss changes",
	"slot_no_room":           "with hot_standby_feedback these slots hold back the vacuum of all tables, and without it a failover may lose them",
	"slot_not_gated":         "before a crash they can receive changes that the failover loses, and their slots are then dropped",
	"slot_not_copied":        "a failover to it loses these slots, and a switchover to it is refused",
	"slot_stale":             "they retain WAL until the disk is full, and return with an old position if the node becomes the primary",
	"subscription":           whySubscription,
	"subscription_async":     whySubscription,
	"hba_differs":            "the nodes admit different clients, so a failover changes who can log in",
	"hba_not_applied":        "it admits other clients than the other nodes",
	"hook_failed":            "what the hook controls, such as a virtual IP, may not match the role of the node",
	"limits_differ":          "a failover changes the limits for applications, and replicas with lower limits than their primary must restart",
	"login_refused":          whyLogin,
	"no_session":             "applications may be refused too, and the companion may be unable to promote or configure the server",
	"old_registration":       "removing the old version would delete the data and the configuration of the new one",
	"parameters_not_applied": "a failover to it changes the parameters",
	"postgres_ended":         "it serves no clients and cannot be promoted while the cause lasts",
	"read_only":              "it refuses writes, also as the primary",
	"refuses_sessions":       "no client can connect; a primary is replaced if this lasts longer than promote_budget",
	"shutdown_hangs":         "no client can connect, and the companion can neither start the server again nor make it a replica",
	"replay_waits":           "its data becomes outdated, it lacks commits if it is promoted, and it cannot confirm commits in semisync",
	"restore_command":        "a failover does not need it; but a replica that falls far behind must be cloned, and a restore with this command would fail",
	"restored":               "after the loss of its machines, nothing that was written since the restore can be recovered",
	"too_many_connections":   whyFull,
	"wrong_password":         whyLogin,
}

// deliberate are the codes of the reported problems that may be intended.
var deliberate = []string{"client_refused", "md5_login", "read_only_database", "subscription_async", "vacuum_held"}

const (
	whySubscription = "a publisher does not send confirmed rows again, so a failover may lose them for good"
	whyConfigFile   = "PostgreSQL would not start again, and may ignore all changes of its settings until then"
	whyDiskSpace    = "PostgreSQL refuses writes or stops if it cannot write, and a companion that cannot write its state takes no part in a failover"
	whyFull         = "open sessions continue, but new clients are refused; a failover would not help"
	whyLogin        = "open connections continue, but the node cannot be rewound or cloned, and may not come back after a change of the primary"
)

// bulletin returns the newest bulletin; an empty one if there is none.
func (p *picture) bulletin() *topology.Bulletin {
	if p.Overview == nil || p.Overview.Bulletin == nil {
		return &topology.Bulletin{}
	}
	return p.Overview.Bulletin
}

// reported returns the problems that the companions have found on their own nodes.
func reported(p *picture) []Finding {
	var found []Finding
	nodes := p.bulletin().Nodes
	for i := range nodes {
		n := &nodes[i]
		for _, problem := range n.Problems {
			severity := Problem
			if slices.Contains(deliberate, problem.Code) {
				severity = Note
			}
			found = append(found, Finding{
				Code: problem.Code, Severity: severity, Node: n.Name, What: problem.What,
				Why: cmp.Or(consequences[problem.Code], "its companion reports it as a problem"), Fix: "on " + n.Name + ": " + problem.Fix,
			})
		}
		if n.ApplyDelay != "" && slices.ContainsFunc(p.Overview.Members, func(m failover.Member) bool { return m.Name == n.Name && (!m.NoCandidate || !m.NoSync) }) {
			found = append(found, Finding{
				Code: "delayed", Severity: Note, Node: n.Name, What: "its replay is delayed: recovery_min_apply_delay is " + n.ApplyDelay,
				Why: "it gets no reads, commits do not wait for it, and only helios failover --force promotes it",
				Fix: "if that is intended, set apply_delay in the configuration of its companion",
			})
		}
	}
	return found
}

// explains reports whether the check reported() already gives the reason of a node.
func explains(n topology.Reported) bool {
	return n.Reason != "" && slices.ContainsFunc(n.Problems, func(p topology.Problem) bool {
		return p.What == n.Reason || (p.Code == "config_file" && isConfigError(n.Reason))
	})
}

// warnings returns the leader's warnings, and finds a cluster without a primary.
func warnings(p *picture) []Finding {
	b := p.bulletin()
	if p.Overview == nil || p.Overview.Leader.Name == "" { // without a leader they are outdated, and quorum() reports that
		return nil
	}
	var found []Finding
	for _, text := range b.Warnings {
		found = append(found, Finding{
			Code: "warning", Severity: Problem, What: "the leader warns: " + text,
			Why: "the companions cannot solve this by themselves",
			Fix: p.warningRemedy(),
		})
	}
	if b.Primary == "" && len(found) == 0 {
		found = append(found, p.noPrimary())
	}
	return found
}

// warningRemedy returns what to do about a warning of the leader. Most often it waits for a node.
func (p *picture) warningRemedy() string {
	var absent []string
	for _, m := range p.Overview.Members {
		if p.node(m.Name).State == stateUnknown {
			absent = append(absent, m.Name)
		}
	}
	if len(absent) == 0 || p.primaryIsUp() {
		return "correct the problem that the warning names; helios watch shows when it is over"
	}
	return "on " + strings.Join(absent, ", ") + ": systemctl start helios; if that is impossible, helios help failover explains how to continue"
}

// ahead describes a node that may have acknowledged commits which the primary lacks.
func ahead(n topology.Reported) Finding {
	return Finding{
		Code: "ahead", Severity: Problem, Node: n.Name, What: "it has data that the primary lacks",
		Why: "the data may contain acknowledged commits, so the companion neither rewinds nor clones it",
		Fix: keepData(n),
	}
}

// keepData returns the remedy for a node that is ahead.
func keepData(n topology.Reported) string {
	return cmp.Or(n.Reason, "keep the data of "+n.Name+", and see the log of its companion")
}

// spareAhead replaces the remedies that could discard the data of a node that is ahead.
func (p *picture) spareAhead(findings []Finding) {
	nodes := p.bulletin().Nodes
	for i := range findings {
		f := &findings[i]
		if f.Code == "ahead" || !discards(f.Fix) {
			continue
		}
		for j := range nodes {
			if n := &nodes[j]; n.Ahead && (f.Node == n.Name || strings.Contains(f.Fix, "reinit NODE")) {
				f.Fix = keepData(*n)
			}
		}
	}
}
