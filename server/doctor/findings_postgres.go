package doctor

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
)

// muchWAL is the number of bytes of WAL that an unused slot may retain without being reported.
const muchWAL = 1 << 30

func nodeNamed(name string) func(topology.Reported) bool {
	return func(n topology.Reported) bool { return n.Name == name }
}

// refusedLogin reports whether err is an authentication error.
func refusedLogin(err error) bool {
	if refused, is := errors.AsType[*pgconn.PgError](err); is {
		return strings.HasPrefix(refused.Code, "28")
	}
	told, is := errors.AsType[*api.Error](err)
	return is && (told.Code == api.CodeUnauthorized || told.Code == api.CodeForbidden)
}

// isFull reports whether err means too_many_connections.
func isFull(err error) bool {
	refused, is := errors.AsType[*pgconn.PgError](err)
	return is && refused.Code == "53300"
}

// credentials finds logins that were refused.
func credentials(p *picture) []Finding {
	var found []Finding
	if refusedLogin(p.Err) {
		found = append(found, wrongToken("", p.Err))
	}
	for _, c := range p.Companions {
		if refusedLogin(c.Err) {
			found = append(found, wrongToken(c.Member.Name, c.Err))
		}
	}
	for i := range p.Servers {
		s := &p.Servers[i]
		if !refusedLogin(s.Err) {
			continue
		}
		found = append(found, Finding{
			Code: "wrong_credentials", Severity: Problem, Node: s.Node,
			What: "PostgreSQL at " + s.Addr + " refuses the login: " + s.Err.Error(),
			Why:  "applications and companions with the same password or certificate are refused too",
			Fix:  "correct user and password in --dsn, PGPASSWORD or ~/.pgpass (a generated password is in the file pgpass of a state directory); or correct pg_hba.conf there, and run SELECT pg_reload_conf()",
		})
	}
	return found
}

func wrongToken(node string, err error) Finding {
	return Finding{
		Code: "wrong_credentials", Severity: Problem, Node: node,
		What: "the companion refuses the token or certificate: " + err.Error(),
		Why:  "orders are refused too",
		Fix:  "give the token_file of helios server with --token_file; check certificates with helios cert show DIR",
	}
}

// servers finds problems of each PostgreSQL server, and servers of another cluster.
func servers(p *picture) []Finding {
	var found []Finding
	ids := map[uint64][]string{}
	for i := range p.Servers {
		s := &p.Servers[i]
		switch {
		case s.Err != nil && (refusedLogin(s.Err) || p.isDown(s.Node)): // credentials() and members() report these
		case isFull(s.Err) && slices.ContainsFunc(p.node(s.Node).Problems, func(r topology.Problem) bool { return r.Code == "too_many_connections" }):
		case isFull(s.Err):
			found = append(found, Finding{
				Code: "too_many_connections", Severity: Problem, Node: s.Node,
				What: "PostgreSQL at " + s.Addr + " accepts no further connection: " + s.Err.Error(),
				Why:  whyFull,
				Fix:  "end idle sessions, lower the size of the applications' pools, or raise max_connections",
			})
		case s.Err != nil:
			found = append(found, Finding{
				Code: "unreachable_postgres", Severity: Problem, Node: s.Node,
				What: "PostgreSQL does not answer at " + s.Addr + ": " + s.Err.Error(),
				Why:  "applications cannot reach it either",
				Fix:  "start helios server there; check listen_addresses and the firewall",
			})
		default:
			found = append(found, settings(s)...)
			ids[s.SystemID] = append(ids[s.SystemID], s.Node)
		}
	}
	if len(ids) > 1 {
		found = append(found, Finding{
			Code: "two_systems", Severity: Problem,
			What: "the servers do not belong to the same cluster: " + systems(ids),
			Why:  "a server cannot be the replica of one with a different system identifier",
			Fix:  "check the addresses in --dsn; " + keepOtherData,
		})
	}
	if c := p.Local.Control; c != nil && !c.CanRewind() {
		found = append(found, noRewind("", "the data in "+p.Local.PGData))
	}
	if p.Local.ControlErr != nil {
		found = append(found, Finding{
			Code: "pgdata", Severity: Problem,
			What: "the data directory cannot be read: " + p.Local.ControlErr.Error(),
			Why:  "a companion could not start it either",
			Fix:  "give the data directory, and run this command as its owner; use --pg_bin if PostgreSQL's programs are in another directory",
		})
	}
	return found
}

// isDown reports whether the companions know that a member's PostgreSQL is down or starting, or that
// it was promoted without them. The check members() reports such a server.
func (p *picture) isDown(node string) bool {
	if p.Overview == nil || p.Overview.Bulletin == nil || p.isUnreachable(node) {
		return false
	}
	b := p.Overview.Bulletin
	at := slices.IndexFunc(b.Nodes, nodeNamed(node))
	return at >= 0 && (b.Nodes[at].State == "down" || b.Nodes[at].State == "starting" || isForeignPrimary(b, b.Nodes[at]))
}

func systems(ids map[uint64][]string) string {
	var parts []string
	for id, nodes := range ids {
		parts = append(parts, fmt.Sprintf("%s have system identifier %d", strings.Join(nodes, ", "), id))
	}
	return strings.Join(parts, "; ")
}

// sameFinding maps the beginning of a pgctl.Problem to the code of the finding that describes the
// same problem.
var sameFinding = map[string]string{
	"wal_log_hints and ":            "no_rewind",
	"synchronous_standby_names is ": "synchronous_standby_names",
	"max_wal_senders is ":           "max_wal_senders",
	"settings wait for a restart":   "pending_restart",
}

// localServer returns the problems that pgctl has found in the server on this machine. It skips the
// problems that servers() has already reported.
func localServer(p *picture) []Finding {
	known := map[string]bool{}
	for _, f := range append(servers(p), pendingRestarts(p)...) {
		// If no companion answers, a finding about a named node may be about another server, so it
		// does not count.
		known[f.Code] = f.Node == "" || p.Overview != nil || known[f.Code]
	}
	var found []Finding
	for _, problem := range p.Local.Problems {
		told := false
		for start, code := range sameFinding {
			told = told || (known[code] && strings.HasPrefix(problem.What, start))
		}
		if told {
			continue
		}
		why := "replication or failover will not work properly"
		if problem.Fatal {
			why = "a companion cannot manage the server in this state"
		}
		found = append(found, Finding{
			Code: "local_server", Severity: Problem,
			What: "the server in " + p.Local.PGData + ": " + problem.What, Why: why, Fix: problem.Hint,
		})
	}
	return found
}

// replayPaused is the reason that a companion reports for a standby whose replay is paused.
const replayPaused = "replay is paused"

// pausedReplay finds standbys that receive WAL but do not replay it.
func pausedReplay(p *picture) []Finding {
	var nodes []string
	if p.Overview != nil && p.Overview.Bulletin != nil {
		for i := range p.Overview.Bulletin.Nodes {
			if n := &p.Overview.Bulletin.Nodes[i]; n.Reason == replayPaused {
				nodes = append(nodes, n.Name)
			}
		}
	}
	for i := range p.Servers {
		if s := &p.Servers[i]; s.ReplayPaused && !slices.Contains(nodes, s.Node) {
			nodes = append(nodes, s.Node)
		}
	}
	var found []Finding
	for _, node := range nodes {
		found = append(found, Finding{
			Code: "replay_paused", Severity: Problem, Node: node, What: replayPaused,
			Why: "queries there see old data, and it cannot be promoted",
			Fix: "on " + node + ": SELECT pg_wal_replay_resume(); if PostgreSQL's log there says that a setting is lower than on the primary, its companion restarts it",
		})
	}
	return found
}

// openAccess returns the rules by which everybody may log in to the server on this machine.
func openAccess(p *picture) []Finding {
	var found []Finding
	for _, rule := range p.Local.Access {
		found = append(found, Finding{
			Code: "open_access", Severity: Note,
			What: "the server in " + p.Local.PGData + " " + rule.What, Why: "every user of the machine can read and change all data", Fix: rule.Hint,
		})
	}
	return found
}

// settings finds unsuitable parameters of one server.
func settings(s *serverAnswer) []Finding {
	var found []Finding
	pending := s.Pending
	if s.Settings["wal_log_hints"] == "off" && s.Settings["data_checksums"] == "off" {
		found = append(found, noRewind(s.Node, "it"))
		pending = slices.DeleteFunc(slices.Clone(pending), func(name string) bool { return name == "wal_log_hints" })
	}
	if names := s.Settings["synchronous_standby_names"]; !pgctl.IsGate(names) {
		what := fmt.Sprintf("synchronous_standby_names is %q, not %s", names, pgctl.GateName)
		found = append(found, Finding{
			Code: "synchronous_standby_names", Severity: Problem, Node: s.Node, What: what,
			Why: "commits do not wait for the companion, so a primary that is cut off acknowledges commits that will be lost",
			Fix: "the companion sets it when it starts to manage the node; remove the other value, for example from ALTER SYSTEM or the command line",
		})
	}
	if len(pending) > 0 {
		found = append(found, pendingRestart(s.Node, pending))
	}
	if n, err := strconv.Atoi(s.Settings["max_wal_senders"]); err == nil && n < 5 {
		found = append(found, Finding{
			Code: "max_wal_senders", Severity: Problem, Node: s.Node,
			What: fmt.Sprintf("max_wal_senders is %d", n),
			Why:  "the companion needs one, and clones and standbys that connect directly need more",
			Fix:  "run ALTER SYSTEM SET max_wal_senders = 10 on all nodes, and then helios restart --pending",
		})
	}
	return found
}

func noRewind(node, subject string) Finding {
	return Finding{
		Code: "no_rewind", Severity: Problem, Node: node,
		What: subject + " has neither wal_log_hints nor checksums",
		Why:  "after a failover pg_rewind cannot be used, and the old primary must be cloned",
		Fix:  "run ALTER SYSTEM SET wal_log_hints = on on all nodes, and then helios restart --pending",
	}
}

// archives finds servers that cannot archive their WAL.
func archives(p *picture) []Finding {
	var found []Finding
	for _, s := range p.Servers {
		if s.Unarchived != "" {
			found = append(found, Finding{
				Code: "archive", Severity: Problem, Node: s.Node,
				What: fmt.Sprintf("the WAL file %s cannot be archived", s.Unarchived),
				Why:  "PostgreSQL keeps all WAL until the disk is full, and backups cannot be restored to a point after this file",
				Fix:  fmt.Sprintf("correct archive_command or its target; PostgreSQL's log on %s has the error", s.Node) + p.afterUpgrade(),
			})
		}
	}
	return found
}

// slots finds replication slots that retain WAL but are not used.
func slots(p *picture) []Finding {
	var found []Finding
	for i := range p.Servers {
		s := &p.Servers[i]
		for _, slot := range s.Slots {
			if s.InRecovery && (slot.Synced || (slot.Logical && !slot.CanFailover && !slot.Active)) { // a copy; the primary's slot is checked
				continue
			}
			found = append(found, slotFinding(s.Node, slot, s.slotLimit())...)
			if slot.Logical && slot.CanFailover && !slot.Failover && !s.InRecovery {
				found = append(found, boundSlot(s.Node, slot))
			}
			if slot.Active && !slot.Logical && !s.InRecovery && !strings.HasPrefix(slot.Name, "helios_") { // a companion's own slots have this prefix
				found = append(found, receiverSlot(s.Node, slot))
			}
		}
	}
	return found
}

// boundSlot describes a logical slot that only the primary has.
func boundSlot(node string, s slotAnswer) Finding {
	return Finding{
		Code: "slot_bound", Severity: Note, Node: node,
		What: fmt.Sprintf("logical replication slot %s stays behind when another node becomes the primary", s.Name),
		Why:  "its subscriber then finds no slot, and must be set up again",
		Fix:  "disable the subscription, run ALTER SUBSCRIPTION NAME SET (failover = true), and enable it again",
	}
}

// receiverSlot describes a physical slot of a program such as pg_receivewal, which only the primary has.
func receiverSlot(node string, s slotAnswer) Finding {
	return Finding{
		Code: "slot_bound", Severity: Note, Node: node,
		What: fmt.Sprintf("replication slot %s stays behind when another node becomes the primary", s.Name),
		Why:  "its client then finds no slot, and WAL is missing in the archive that it writes",
		Fix:  fmt.Sprintf("after each change of the primary, run on the new one: SELECT pg_create_physical_replication_slot('%s', true)", s.Name),
	}
}

// slotLimit returns how many bytes of WAL a slot may retain; 0 means no limit.
func (s *serverAnswer) slotLimit() int64 {
	n, err := strconv.ParseInt(s.Settings["max_slot_wal_keep_size"], 10, 64) // in MB
	if err != nil || n < 0 {
		return 0
	}
	return n << 20
}

// slotFinding checks one slot. The parameter limit is the result of slotLimit.
func slotFinding(node string, s slotAnswer, limit int64) []Finding {
	drop := fmt.Sprintf("on %s: SELECT pg_drop_replication_slot('%s')", node, s.Name)
	switch {
	case s.Status == "lost":
		return []Finding{{
			Code: "slot_full", Severity: Problem, Node: node,
			What: fmt.Sprintf("the WAL of slot %s was removed: it retained more than max_slot_wal_keep_size allows", s.Name),
			Why:  "the client of the slot cannot continue; a replica must be cloned again",
			Fix:  drop + "; clone a replica with helios reinit NODE",
		}}
	case s.Status == "unreserved":
		return []Finding{{
			Code: "slot_full", Severity: Problem, Node: node,
			What: fmt.Sprintf("the WAL of slot %s will be removed: it retains %s, more than max_slot_wal_keep_size allows", s.Name, gigabytes(s.Held)),
			Why:  "the next checkpoint removes it, and then the client of the slot cannot continue",
			Fix:  fmt.Sprintf("start the client of the slot, and raise the limit: on %s: ALTER SYSTEM SET max_slot_wal_keep_size = '%dMB', and SELECT pg_reload_conf(); or, if the slot is not needed, %s", node, 2*s.Held>>20, drop),
		}}
	case !s.Active && limit > 0 && s.Held > limit/2:
		return []Finding{{
			Code: "slot_inactive", Severity: Problem, Node: node,
			What: fmt.Sprintf("slot %s is not in use but retains %s of WAL, of the %s that max_slot_wal_keep_size allows", s.Name, gigabytes(s.Held), gigabytes(limit)),
			Why:  "beyond that limit the WAL is removed, and the client of the slot cannot continue",
			Fix:  "start the client of the slot; or, if the slot is not needed, " + drop,
		}}
	case !s.Active && s.Held > muchWAL:
		return []Finding{{
			Code: "slot_inactive", Severity: Problem, Node: node,
			What: fmt.Sprintf("slot %s is not in use but retains %s of WAL", s.Name, gigabytes(s.Held)),
			Why:  "the WAL is kept until the disk is full, and then the server stops",
			Fix:  "start the client of the slot; or, if the slot is not needed, " + drop,
		}}
	}
	return nil
}

func gigabytes(n int64) string {
	if n < 10<<30 {
		return fmt.Sprintf("%d MB", n>>20)
	}
	return fmt.Sprintf("%d GB", n>>30)
}
