package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pglog"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/topology"
)

// findings returns all findings, problems first.
func (p *picture) findings() []Finding {
	var all []Finding
	for _, check := range []func(*picture) []Finding{
		unreachable, quorum, twoPrimaries, voters, warnings, members, reported, replication, syncStandbys,
		credentials, servers, pendingRestarts, localServer, openAccess, pausedReplay, archives, archiveState, slots, clocks, disks, certificates, disabled,
		parameters, databases, restoredAsync,
	} {
		all = append(all, check(p)...)
	}
	p.spareAhead(all)
	for i := range all {
		all[i].What = p.redact(pglog.OneLine(all[i].What)) // pgx returns errors of several lines
	}
	slices.SortStableFunc(all, func(a, b Finding) int { return cmp.Compare(severityRank(a.Severity), severityRank(b.Severity)) })
	return all
}

// redact removes secrets from the text of an error.
func (p *picture) redact(text string) string {
	for _, secret := range p.secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "…")
		}
	}
	return text
}

func severityRank(s Severity) int { return slices.Index([]Severity{Problem, Note}, s) }

// unreachable finds companions that do not answer.
func unreachable(p *picture) []Finding {
	if p.Overview == nil && p.Err != nil && !refusedLogin(p.Err) {
		return []Finding{{
			Code: "no_companion", Severity: Problem,
			What: "no companion answers at " + withAddress(p.Err, strings.Join(p.Addrs, ", ")),
			Why:  "without companions there is no failover, and a primary without its companion acknowledges no commits",
			Fix:  "start helios server, or give its address with --companion; add --tls if it uses TLS",
		}}
	}
	var found []Finding
	for _, c := range p.Companions {
		if c.Err != nil && !refusedLogin(c.Err) {
			found = append(found, Finding{
				Code: "unreachable_companion", Severity: Problem, Node: c.Member.Name,
				What: "its companion does not answer at " + withAddress(c.Err, c.Member.Companion),
				Why:  "it cannot vote, and its node cannot be promoted; if only this machine cannot reach it, orders from here may fail too",
				Fix:  "on " + c.Member.Name + ": run systemctl status helios; check that firewalls permit " + c.Member.Companion + " between all nodes",
			})
		}
	}
	return found
}

// withAddress adds an address to the text of an error, unless the text already has it.
func withAddress(err error, addr string) string {
	text := strings.TrimPrefix(err.Error(), client.ErrAway.Error()+": ")
	text = strings.NewReplacer("companion "+addr+": ", "", "dial tcp "+addr+": ", "", "connect: ", "").Replace(text)
	if first, _, _ := strings.Cut(addr, ", "); strings.HasPrefix(text, first+": ") {
		return text
	}
	return addr + ": " + text
}

// quorum finds a missing leader, and a companion that was removed from the cluster.
func quorum(p *picture) []Finding {
	if p.Overview == nil || (p.Overview.Leader.Name != "" && !p.Overview.IsStranger()) {
		return nil
	}
	if len(p.Overview.Members) == 0 {
		return []Finding{{
			Code: "no_quorum", Severity: Problem, Node: p.Overview.Companion,
			What: "its companion was started, and no other companion answers it",
			Why:  "it has the log of the cluster, but acts only when more than half of the voting companions are connected",
			Fix:  "start the other companions, in any order; if this is a new node, check its --join",
		}}
	}
	if p.Overview.IsStranger() {
		return []Finding{{
			Code: "no_member", Severity: Problem, Node: p.Overview.Companion,
			What: "its companion is not a member of the cluster, and its information is outdated",
			Why:  "it was removed from the cluster, so it does not vote and gets no updates",
			Fix:  "use another companion with --companion; on " + p.Overview.Companion + " stop helios server and then PostgreSQL",
		}}
	}
	var voting, silent []string
	for _, c := range p.Companions {
		if c.Member.NonVoter {
			continue
		}
		voting = append(voting, c.Member.Name)
		if c.Err != nil {
			silent = append(silent, c.Member.Name)
		}
	}
	f := Finding{
		Code: "no_quorum", Severity: Problem,
		What: fmt.Sprintf("there is no leader: %d of %d votes are needed", len(voting)/2+1, len(voting)),
		Why:  "without a leader the primary cannot renew its lease, so commits wait, and no failover is possible",
		Fix:  "start the companions of " + strings.Join(silent, ", ") + " with systemctl start helios",
	}
	if len(silent) > 0 {
		f.What += ", and there is no answer from " + strings.Join(silent, ", ")
	}
	if 2*len(silent) > len(voting) {
		f.Fix += "; if they are lost permanently, helios help failover explains how to continue without them"
	}
	if len(silent) == 0 {
		f.Fix = "all answer this machine, so check that they can reach each other: " + addresses(p)
	}
	return []Finding{f}
}

func addresses(p *picture) string {
	var all []string
	for _, c := range p.Companions {
		all = append(all, c.Member.Companion)
	}
	return strings.Join(all, ", ")
}

// twoPrimaries finds more than one primary.
func twoPrimaries(p *picture) []Finding {
	claims := map[string]bool{}
	for _, c := range p.Companions {
		if c.Sight != nil && c.Sight.Role == "primary" {
			claims[c.Member.Name] = true
		}
	}
	for i := range p.Servers {
		if s := &p.Servers[i]; s.Err == nil && !s.InRecovery {
			claims[s.Node] = true
		}
	}
	if len(claims) < 2 {
		return nil
	}
	var names []string
	for name := range claims {
		names = append(names, name)
	}
	slices.Sort(names)
	f := Finding{
		Code: "two_primaries", Severity: Problem,
		What: strings.Join(names, " and ") + " are both primaries",
		Why:  "writes to the wrong one are lost; if its companion runs, it acknowledges no commits, but reads there return diverged data",
		Fix:  "stop all except the one that helios status shows as the primary",
	}
	if p.Overview != nil && claims[p.Overview.Primary] {
		wrong := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == p.Overview.Primary })
		f.Node = strings.Join(wrong, ", ")
		f.Fix = "start helios server on " + f.Node + ": it stops PostgreSQL there, and turns it into a replica or reports why it cannot"
	}
	return []Finding{f}
}

// voters finds an unsuitable number of voting companions.
func voters(p *picture) []Finding {
	if p.Overview == nil {
		return nil
	}
	n, witness := 0, ""
	for _, m := range p.Overview.Members {
		if m.NonVoter {
			continue
		}
		n++
		if m.Witness {
			witness = m.Name
		}
	}
	switch {
	case n == 0 || (n%2 == 1 && n > 1):
		return nil
	case n == 1:
		return []Finding{{
			Code: "one_voter", Severity: Problem,
			What: "only one companion votes",
			Why:  "if its machine fails, no failover is possible",
			Fix:  "add two nodes, or one and a witness: helios replicas add NAME",
		}}
	}
	f := Finding{
		Code: "even_voters", Severity: Problem,
		What: fmt.Sprintf("%d companions vote, an even number", n),
		Why:  fmt.Sprintf("%d may fail, no more than with %d voters; if a network partition splits them in half, neither half can fail over", (n-1)/2, n-1),
		Fix:  "add a witness on another machine: helios replicas add --witness NAME",
	}
	if witness != "" && n > 2 {
		f.Fix = "remove a witness: helios replicas remove " + witness + "; or add another voter"
	}
	return []Finding{f}
}

// members finds members that do not report to the leader, and members with a problem.
func members(p *picture) []Finding {
	if p.Overview == nil || p.Overview.Bulletin == nil {
		return nil
	}
	var found []Finding
	for _, m := range p.Overview.Members {
		at := slices.IndexFunc(p.Overview.Bulletin.Nodes, nodeNamed(m.Name))
		switch {
		case at < 0 || p.Overview.Bulletin.Nodes[at].State == stateUnknown:
			age := p.node(m.Name).Age
			if p.Overview.Leader.Name != "" && (age == 0 || age > reportsWithin) { // without a leader, quorum() reports the cause
				found = append(found, Finding{
					Code: "never_heard", Severity: Problem, Node: m.Name,
					What: "it is down or cut off: the leader gets no reports from it",
					Why:  "it counts as a voter, but its node cannot be promoted",
					Fix: "on " + m.Name + ": systemctl start helios; if that runs, check the firewalls between the nodes; " +
						"if the machine is lost permanently, run helios replicas remove " + m.Name,
				})
			}
		case p.hasOtherData(p.Overview.Bulletin.Nodes[at]) && !p.Overview.Bulletin.Nodes[at].Ahead:
			found = append(found, otherData(p.Overview.Bulletin.Nodes[at], p.Overview.SystemID))
		case !m.Witness:
			found = append(found, serverProblems(m, p.Overview, at)...)
		}
	}
	return found
}

// reportsWithin is how long a node may need for its first report to a new leader.
const reportsWithin = 3 * time.Second

// stateUnknown is the state of a node without recent reports.
const stateUnknown = "unknown"

// isUnreachable reports whether a member's companion does not answer.
func (p *picture) isUnreachable(name string) bool {
	return slices.ContainsFunc(p.Companions, func(c companionAnswer) bool { return c.Member.Name == name && c.Err != nil })
}

// serverProblems finds a PostgreSQL server that does not run properly.
func serverProblems(m failover.Member, o *api.Overview, at int) []Finding {
	n := o.Bulletin.Nodes[at]
	because := ""
	if n.Reason != "" {
		because = ": " + n.Reason
	}
	if n.Ahead {
		return []Finding{ahead(n)}
	}
	if isForeignPrimary(o.Bulletin, n) {
		return []Finding{{
			Code: "astray", Severity: Problem, Node: m.Name,
			What: fmt.Sprintf("it is on timeline %s, but the cluster is on %s: it was promoted without the companions", n.Timeline, o.Bulletin.Timeline),
			Why:  "writes to it are not in the cluster; its data is kept but not used",
			Fix:  "helios reinit " + m.Name + " clones it again and keeps the present data beside the data directory; check whether you need anything from it",
		}}
	}
	if explains(n) {
		return nil
	}
	if lines, wrong := strings.CutPrefix(n.Reason, failover.ReasonConfig); wrong && n.State == "up" {
		return []Finding{{
			Code: "config_file", Severity: Problem, Node: m.Name,
			What: "PostgreSQL's configuration files have errors: " + lines,
			Why:  whyConfigFile,
			Fix:  "on " + m.Name + ": correct the line, and run SELECT pg_reload_conf()",
		}}
	}
	hasComplaint := n.Reason != "" && n.Reason != replayPaused
	if n.State == "up" && hasComplaint && (n.Role == "primary" || n.Streaming) { // replication() reports the other replicas
		return []Finding{impaired(n)}
	}
	switch n.State {
	case "up", "maintenance":
		return nil
	case "starting":
		return []Finding{starting(n, o.Bulletin.Primary == n.Name)}
	case "diverged":
		return []Finding{{
			Code: "diverged", Severity: Problem, Node: m.Name,
			What: "its data has diverged from the primary's" + because,
			Why:  "it serves no reads and cannot be promoted until it is rewound or cloned",
			Fix:  "the companion rewinds it if possible; otherwise run helios reinit " + m.Name,
		}}
	}
	return []Finding{{
		Code: "postgres_" + n.State, Severity: Problem, Node: m.Name,
		What: "its PostgreSQL is " + n.State + because,
		Why:  "it serves no clients and cannot be promoted",
		Fix:  "on " + m.Name + ": see journalctl -u helios, and PostgreSQL's own log",
	}}
}

// impaired describes a server that answers, but has a complaint.
func impaired(n topology.Reported) Finding {
	return Finding{
		Code: "impaired", Severity: Problem, Node: n.Name,
		What: "its PostgreSQL answers, but " + n.Reason,
		Why:  "a primary may acknowledge no commit in this state, and a replica cannot be promoted",
		Fix:  "correct what the problem names; the companion notices it within a second",
	}
}

// starting describes a server that accepts no connections yet. For a replica that is normal during a
// long recovery or a clone.
func starting(n topology.Reported, isPrimary bool) Finding {
	f := Finding{
		Code: "postgres_starting", Severity: Note, Node: n.Name, What: "its PostgreSQL is starting",
		Why: "it serves no clients and cannot be promoted until it has started",
		Fix: "wait; if this lasts, see journalctl -u helios and PostgreSQL's own log on " + n.Name,
	}
	if n.Reason != "" {
		f.What += ": " + n.Reason
	}
	if isPrimary {
		f.Severity = Problem
	}
	return f
}

func isConfigError(reason string) bool { return strings.HasPrefix(reason, failover.ReasonConfig) }

// isForeignPrimary reports whether a node was promoted by something other than the companions.
func isForeignPrimary(b *topology.Bulletin, n topology.Reported) bool {
	return b.Phase == string(failover.PhaseReady) && n.Name != b.Primary && n.OtherSystemID == 0 && n.Timeline > b.Timeline
}

// replication finds replicas that do not receive WAL.
func replication(p *picture) []Finding {
	if p.Overview == nil || p.Overview.Bulletin == nil || p.Overview.Bulletin.Primary == "" {
		return nil
	}
	var found []Finding
	for i := range p.Overview.Bulletin.Nodes {
		n := &p.Overview.Bulletin.Nodes[i]
		if n.Role != "replica" || n.State != "up" || n.Streaming || n.Ahead {
			continue
		}
		if slices.ContainsFunc(n.Problems, func(p topology.Problem) bool { return p.Code == "replay_waits" || p.Code == "receiver_frozen" }) {
			continue // reported() has the cause
		}
		what := "it does not receive WAL"
		if n.Reason != "" && !isConfigError(n.Reason) {
			what += ": " + n.Reason
		}
		fix := "see PostgreSQL's log there for wrong credentials, a missing line in pg_hba.conf of the primary, or removed WAL; in the last case run helios reinit " + n.Name
		if n.Reason == replayPaused { // only the startup process starts a walreceiver (WaitForWALToBecomeAvailable in xlogrecovery.c)
			fix = "resume its replay: PostgreSQL does not connect again while the replay is paused"
		}
		found = append(found, Finding{
			Code: "not_streaming", Severity: Problem, Node: n.Name, What: what,
			Why: "its data becomes outdated, and it lacks commits if it is promoted",
			Fix: fix,
		})
	}
	return found
}

// syncStandbys finds commits that wait for more standbys than the cluster has.
func syncStandbys(p *picture) []Finding {
	o := p.Overview
	if o == nil || o.Settings.Mode != failover.Semisync {
		return nil
	}
	able, resting := 0, ""
	for _, m := range o.Members {
		delayed := slices.ContainsFunc(p.bulletin().Nodes, func(n topology.Reported) bool { return n.Name == m.Name && n.ApplyDelay != "" })
		rests := m.Maintenance
		m.Maintenance = false
		switch {
		case !m.CanSync() || m.Name == o.Primary || delayed:
		case rests:
			resting = cmp.Or(resting, m.Name)
		default:
			able++
		}
	}
	if least := max(o.Settings.MinReplicas, min(1, o.Settings.K)); able < o.Settings.K {
		fix := fmt.Sprintf("helios settings set k=%d, or add a replica", able)
		if able == 0 {
			fix = "add a replica; to acknowledge commits that only the primary has, run helios settings set min_replicas=0"
		}
		if resting != "" {
			fix = "when its maintenance is over, run helios maintenance off " + resting + "; otherwise " + fix
		}
		return []Finding{{
			Code: "too_few_standbys", Severity: Problem,
			What: fmt.Sprintf("commits should wait for %d standbys, but the cluster has only %d that can be waited for", o.Settings.K, able),
			Why:  fmt.Sprintf("with fewer than %d standbys, commits wait forever", least),
			Fix:  fix,
		}}
	}
	return nil
}

// disabled lists what operators have disabled.
func disabled(p *picture) []Finding {
	if p.Overview == nil {
		return nil
	}
	var found []Finding
	note := func(code, node, what, why, fix string) {
		found = append(found, Finding{Code: code, Severity: Note, Node: node, What: what, Why: why, Fix: fix})
	}
	if p.Overview.Paused {
		note("paused", "", "the cluster is paused", "there is no automatic failover", "helios resume")
	}
	if !p.Overview.Settings.AutoFailover {
		note("no_auto_failover", "", "failover is not automatic", "a lost primary is replaced only when an operator runs helios promote", "helios settings set auto_failover=on")
	}
	if p.Overview.Settings.MaxDiskStall == 0 && p.Overview.Settings.AutoFailover {
		note("no_max_disk_stall", "", "max_disk_stall is off", "a primary whose disk hangs is replaced only when an operator runs helios failover",
			"helios settings set max_disk_stall=30s")
	}
	var postgres []string
	for _, m := range p.Overview.Members {
		if m.Postgres != "" {
			postgres = append(postgres, m.Postgres)
		}
		if m.Maintenance {
			note("maintenance", m.Name, "it is in maintenance", "it is not promoted, and commits do not wait for it", "helios maintenance off "+m.Name)
		}
	}
	if p.Servers == nil && len(postgres) > 0 {
		note("not_asked", "", "the PostgreSQL servers were not checked", "slots, most settings and the logins of applications are visible only there", "helios doctor --dsn helios://postgres@"+strings.Join(postgres, ",")+"/postgres"+
			"; on a node, PGPASSFILE=STATE/pgpass gives it the password that the companions have made")
	}
	return found
}
