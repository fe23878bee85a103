package api

import (
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// bulletinTrust is the largest age of a bulletin whose lag is used. A companion that is cut off
// keeps its last bulletin, and the lag in that bulletin no longer grows.
const bulletinTrust = 10 * time.Second

// probes returns the routes for load balancers.
func probes() []route {
	probe := func(path string, why func(s nodeState, q lagLimit) string) route {
		return route{method: http.MethodGet, path: path, access: accessPublic, probe: true, serve: func(h *Handler, w http.ResponseWriter, r *http.Request) error {
			q, err := parseLagLimit(r.URL.Query().Get("lag"))
			if err != nil {
				return err
			}
			if q == (lagLimit{}) {
				q = lagLimit{lag: h.cfg.LagThreshold}
			}
			s := h.nodeState(time.Now())
			health := s.health()
			health.Reason = why(s, q)
			health.OK = health.Reason == ""
			status := http.StatusOK
			if !health.OK {
				status = http.StatusServiceUnavailable
			}
			writeJSON(w, r, status, health)
			return nil
		}}
	}
	notPrimary := func(s nodeState, _ lagLimit) string { return s.notPrimary() }
	notHealthy := func(s nodeState, _ lagLimit) string { return s.notHealthy() }
	return []route{
		probe("/primary", notPrimary),
		probe("/replica", nodeState.notReplica),
		probe("/read-only", nodeState.notReadable),
		probe("/health", notHealthy),
		probe("/ready", func(s nodeState, _ lagLimit) string { return s.notReady() }),
		probe("/liveness", func(nodeState, lagLimit) string { return "" }),

		// For checks that were written for Patroni (do_GET and do_GET_readiness in api.py of Patroni 3.0).
		probe("/", notPrimary),
		probe("/master", notPrimary),
		probe("/read-write", notPrimary),
		probe("/leader", func(s nodeState, _ lagLimit) string { return s.notLeader() }),
		probe("/sync", nodeState.notSync),
		probe("/synchronous", nodeState.notSync),
		probe("/async", nodeState.notAsync),
		probe("/asynchronous", nodeState.notAsync),
		probe("/readiness", notHealthy),
	}
}

// A lagLimit is the largest permitted lag of a replica. The zero value permits any lag.
type lagLimit struct {
	lag    time.Duration
	behind uint64 // in bytes
}

// parseLagLimit parses a duration, or a number of bytes with an optional unit.
func parseLagLimit(text string) (lagLimit, error) {
	if text == "" {
		return lagLimit{}, nil
	}
	if n, ok := parseBytes(text); ok {
		return lagLimit{behind: n}, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		return lagLimit{}, &Error{Code: CodeBadRequest, Message: fmt.Sprintf("lag: %q is neither a size nor a duration", text), Hint: "examples: 10MB, 2s"}
	}
	return lagLimit{lag: d}, nil
}

// parseBytes parses a positive number of bytes in PostgreSQL's format: 64kB, 16MB, 1GB.
func parseBytes(text string) (uint64, bool) {
	digits := strings.TrimRight(text, "BKMGTbkmgt")
	shift, ok := map[string]uint{"": 0, "B": 0, "KB": 10, "MB": 20, "GB": 30, "TB": 40}[strings.ToUpper(text[len(digits):])]
	n, err := strconv.ParseUint(digits, 10, 64)
	if !ok || err != nil || n == 0 || n > math.MaxInt64>>shift {
		return 0, false
	}
	return n << shift, true
}

// A nodeState is what a companion knows about its node at one moment.
type nodeState struct {
	state    *failover.State
	local    failover.Report
	lease    time.Duration
	leader   string
	reported topology.Reported // from the newest bulletin; Lag is -1 if unknown
}

// nodeState returns the present state of this node.
func (h *Handler) nodeState(now time.Time) nodeState {
	c := h.cfg.Cluster
	s := nodeState{state: c.State(), local: c.Local(), lease: c.LeaseRemaining(), reported: topology.Reported{Lag: -1}}
	s.leader, _ = c.Leader()
	b, _ := c.Bulletin()
	if b == nil || h.lines.age(b, now) > bulletinTrust {
		return s
	}
	for _, node := range b.Nodes {
		if node.Name == s.local.Node {
			s.reported = node
		}
	}
	return s
}

// role returns the role that the node's PostgreSQL reports.
func (s nodeState) role() string {
	switch {
	case s.local.Postgres == failover.ServerNone:
		return "witness"
	case s.local.Postgres != failover.ServerUp:
		return "unknown"
	case s.local.Primary:
		return "primary"
	default:
		return "replica"
	}
}

// health returns the fields that are part of every answer.
func (s nodeState) health() Health {
	h := Health{
		Node: s.local.Node, Role: s.role(), Postgres: s.local.Postgres, Epoch: s.state.Epoch,
		Timeline: s.local.Timeline, LeaseMS: milliseconds(max(0, s.lease)),
	}
	if h.Role == "replica" {
		h.ReplayLSN = s.local.ReplayLSN
		if s.reported.Lag >= 0 {
			h.LagMS, h.Behind = new(milliseconds(s.reported.Lag)), new(s.reported.Behind)
		}
	}
	return h
}

// isNot returns the reason why the node does not have the given role.
func (s nodeState) isNot(role string) string {
	if got := s.role(); got != "unknown" {
		return fmt.Sprintf("the node is a %s, not a %s", got, role)
	}
	if s.local.Reason != "" {
		return fmt.Sprintf("PostgreSQL is %s: %s", s.local.Postgres, s.local.Reason)
	}
	return fmt.Sprintf("PostgreSQL is %s", s.local.Postgres)
}

// notPrimary returns the reason why the node should get no writes. It returns "" if the node should
// get writes.
func (s nodeState) notPrimary() string {
	switch {
	case s.role() != "primary":
		return s.isNot("primary")
	case s.state.Primary != s.local.Node:
		return fmt.Sprintf("the primary of epoch %d is %s", s.state.Epoch, s.state.Primary)
	case s.state.Phase != failover.PhaseReady:
		return fmt.Sprintf("epoch %d is %s", s.state.Epoch, phaseOf(s.state))
	case s.lease <= 0:
		return "the node has no lease, so commits wait"
	case s.local.GateError != "":
		return s.local.GateError
	default:
		return s.local.NoWrites
	}
}

// notReplica returns the reason why the node should not get reads meant for replicas. It returns ""
// if the node should get them.
func (s nodeState) notReplica(q lagLimit) string {
	m, member := s.state.Member(s.local.Node)
	switch {
	case s.role() != "replica":
		return s.isNot("replica")
	case !member && len(s.state.Members) > 0: // a removed node does not follow the next primary
		return "the node is not a member of the cluster"
	case m.Maintenance:
		return "the node is in maintenance"
	case s.local.ApplyDelay != "":
		return "the node's replay is delayed by " + s.local.ApplyDelay
	case s.local.Ahead:
		return "the node has data that the primary lacks"
	case !s.local.Streaming:
		return s.notStreaming()
	case q == lagLimit{}:
		return ""
	case s.reported.Lag < 0:
		return "the node's lag is unknown"
	case q.lag > 0 && s.reported.Lag > q.lag:
		return fmt.Sprintf("the node lags by %v", s.reported.Lag.Round(time.Millisecond))
	case q.behind > 0 && s.reported.Behind > q.behind:
		return fmt.Sprintf("the node is %d bytes behind", s.reported.Behind)
	default:
		return ""
	}
}

// notStreaming returns the reason for a replica that receives no WAL.
func (s nodeState) notStreaming() string {
	if s.local.Reason == "" {
		return "the node receives no WAL"
	}
	return "the node receives no WAL: " + s.local.Reason
}

// notReadable returns the reason why the node should get no reads at all. It returns "" if the node
// should get reads.
func (s nodeState) notReadable(q lagLimit) string {
	if s.role() == "primary" {
		return s.notLeader() // it has the newest data
	}
	return s.notReplica(q)
}

// notLeader is like notPrimary, but accepts a primary that lacks replicas or disk space for its writes.
func (s nodeState) notLeader() string {
	s.local.NoWrites = ""
	return s.notPrimary()
}

// confirmsCommits reports whether the node is one of the replicas that commits may wait for.
func (s nodeState) confirmsCommits() bool {
	return s.state.SyncSet.K > 0 && s.state.SyncSet.Has(s.local.Node)
}

// notSync is like notReplica, but accepts only a replica that confirms commits.
func (s nodeState) notSync(q lagLimit) string {
	if s.role() == "replica" && !s.confirmsCommits() {
		return "commits do not wait for the node"
	}
	return s.notReplica(q)
}

// notAsync is like notReplica, but accepts only a replica that confirms no commits.
func (s nodeState) notAsync(q lagLimit) string {
	if s.role() == "replica" && s.confirmsCommits() {
		return "commits wait for the node"
	}
	return s.notReplica(q)
}

// notHealthy returns the reason why the node is not in working order. It returns "" for a healthy
// node.
func (s nodeState) notHealthy() string {
	if role := s.role(); role == "unknown" {
		return s.isNot(role)
	}
	return ""
}

// notReady returns the reason why the node takes no part in the cluster. It returns "" for a node
// that takes part.
func (s nodeState) notReady() string {
	switch role := s.role(); {
	case s.leader == "":
		return "the cluster has no leader"
	case role == "primary":
		return s.notPrimary()
	case role == "replica" && !s.local.Streaming:
		return s.notStreaming()
	default:
		return s.notHealthy()
	}
}
