package helios

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// NodeStatus describes one node at one moment.
type NodeStatus struct {
	Name       string        `json:"name"`
	Role       string        `json:"role"`             // primary, replica or unknown
	State      string        `json:"state"`            // up, down, refused or unknown
	Reason     string        `json:"reason,omitempty"` // why it is not up, or is not used for all statements
	Healthy    bool          `json:"healthy"`          // whether statements may be sent to it
	Zone       string        `json:"zone,omitempty"`
	Timeline   wal.Timeline  `json:"timeline"`
	CurrentLSN wal.LSN       `json:"current_lsn"`    // on the primary: end of the WAL that it has written
	ReplayLSN  wal.LSN       `json:"replay_lsn"`     // highest position that its queries are known to see
	Lag        time.Duration `json:"lag_ns"`         // age of the newest data that its queries see; -1 if not known
	Behind     uint64        `json:"behind_bytes"`   // bytes behind the primary
	RTT        time.Duration `json:"rtt_ns"`         // round-trip time of the last probe
	Version    int           `json:"server_version"` // server_version_num
	SeenAt     time.Time     `json:"seen_at"`        // when it last answered

	Conns         pool.Stats `json:"conns"`
	BytesSent     int64      `json:"bytes_sent"`
	BytesReceived int64      `json:"bytes_received"`
	Reads         uint64     `json:"reads"`    // reads that it answered
	Writes        uint64     `json:"writes"`   // other statements that it executed
	Failures      uint64     `json:"failures"` // connections that were refused or failed
}

// Status describes a cluster at one moment.
type Status struct {
	Database string       `json:"database"`
	SystemID uint64       `json:"system_id"`
	Timeline wal.Timeline `json:"timeline"`
	Primary  string       `json:"primary"`     // "" if there is none
	Split    bool         `json:"split_brain"` // whether there are two primaries on one timeline
	Nodes    []NodeStatus `json:"nodes"`

	Companion *CompanionStatus `json:"companion,omitempty"` // nil if the DSN names none
}

// Stats has the counters of the driver since the cluster was opened.
type Stats struct {
	Reads          map[string]uint64 `json:"reads"`           // by node
	Writes         map[string]uint64 `json:"writes"`          // by node
	Retries        uint64            `json:"retries"`         // statements that were sent again
	Behind         uint64            `json:"behind"`          // reads that a replica could not answer because it had not replayed enough WAL
	Learned        uint64            `json:"learned"`         // statements that a replica refused because they write; the primary executed them
	Conflicts      uint64            `json:"conflicts"`       // reads that were cancelled by a conflict with recovery
	Waits          uint64            `json:"waits"`           // statements that waited for a node
	WritesLost     uint64            `json:"writes_lost"`     // how often a session got ErrWriteLost
	Resolved       uint64            `json:"resolved"`        // commits whose answer was lost and whose outcome the driver found out
	PrimaryChanges uint64            `json:"primary_changes"` // how often a new primary was found, including the first one
	Sessions       int               `json:"sessions"`        // named sessions that are remembered
	Statements     int               `json:"statements"`      // statement texts whose class is cached
}

// Status describes all nodes. It sends nothing to them. The state and role of a node are
// those that the driver uses to route statements at this moment. Positions and times are
// the newest that the driver has received.
func (c *Cluster) Status() Status {
	r := c.routes.Load()
	view, newest := r.view, c.board.Peek()
	st := Status{Database: c.database, SystemID: view.SystemID, Timeline: view.Timeline, Split: view.Split, Companion: c.companionStatus(view.Told)}
	if r.primary != nil {
		st.Primary = r.primary.name
	}
	for i := range view.Nodes {
		v := &view.Nodes[i]
		heard := cmp.Or(nodeIn(newest, v.Name), v)
		s := NodeStatus{
			Name: v.Name, Role: v.Role.String(), State: v.State.String(), Reason: v.Reason, Healthy: v.State == topology.StateUp,
			Zone: v.Zone, Timeline: v.Timeline, CurrentLSN: heard.CurrentLSN, ReplayLSN: heard.ReplayLSN,
			Lag: heard.Lag, Behind: heard.Behind, RTT: heard.RTT, Version: v.Version, SeenAt: heard.SeenAt,
		}
		if v.State == topology.StateDown && heard.State == v.State {
			s.Reason = heard.Reason
		}
		if v.State == topology.StateUp && v.Role == topology.RoleReplica && !v.OnTimeline(view.Timeline) {
			s.Reason = fmt.Sprintf("not known to be on timeline %s: session and bounded reads avoid it (grant pg_monitor to the user so that the driver learns the timeline sooner)", view.Timeline)
		}
		if v.State == topology.StateDown {
			s.Lag = -1
		}
		if n := r.byName[v.Name]; n != nil {
			n.describe(&s)
		}
		st.Nodes = append(st.Nodes, s)
	}
	return st
}

// describe adds the counters of the node and its connections.
func (n *node) describe(s *NodeStatus) {
	s.Conns = n.pool.Stats()
	s.BytesSent, s.BytesReceived = n.counts.bytes()
	s.Reads, s.Writes = n.counts.executed()
	s.Failures = n.counts.failures.Load()
	s.ReplayLSN = max(s.ReplayLSN, n.load.Replay())
}

// Stats returns the current counters.
func (c *Cluster) Stats() Stats {
	st := Stats{
		Reads:          map[string]uint64{},
		Writes:         map[string]uint64{},
		Retries:        c.counts.retries.Load(),
		Behind:         c.counts.behind.Load(),
		Learned:        c.counts.learned.Load(),
		Conflicts:      c.counts.conflicts.Load(),
		Waits:          c.counts.waits.Load(),
		WritesLost:     c.counts.writesLost.Load(),
		Resolved:       c.counts.resolved.Load(),
		PrimaryChanges: c.counts.primaryChanges.Load(),
		Sessions:       c.named.len(),
		Statements:     c.statements.Len(),
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, n := range c.nodes {
		st.Reads[name], st.Writes[name] = n.counts.executed()
	}
	return st
}

// Lag returns the age of the newest data that queries on a node see. It is 0 for the
// primary. ok is false if the lag is not known.
func (c *Cluster) Lag(name string) (lag time.Duration, ok bool) {
	r := c.routes.Load()
	n := r.byName[name]
	if n == nil {
		return 0, false
	}
	v := nodeIn(c.board.Peek(), n.name)
	switch {
	case v == nil || v.State != topology.StateUp:
		return 0, false
	case v.Role == topology.RolePrimary:
		return 0, true
	default:
		return v.Lag, v.Lag >= 0
	}
}

// Token returns the position of the newest write through the *sql.DB. Reads without a session of
// their own see all writes up to this position. The driver may not know the position of writes of the
// last milliseconds yet. Token then asks the primary. If the primary does not answer, the token covers
// only earlier writes.
func (c *Cluster) Token() Token {
	if c.tail.open(&c.dbSession) {
		c.settled()
	}
	return c.dbSession.Token()
}

// Session returns the session that statements with [WithSessionID] and this id belong to.
func (c *Cluster) Session(id string) *Session { return c.named.get(id, c.now()) }

// A Route describes to which node a statement would be sent, and why.
type Route struct {
	SQL    string `json:"sql"`
	Class  string `json:"class"`           // read, write, utility or session
	Why    string `json:"why"`             // reason for the class
	Node   string `json:"node,omitempty"`  // the node to which it would be sent; "" if there is none
	Role   string `json:"role,omitempty"`  // role of that node as last seen: primary, replica or unknown
	Reason string `json:"reason"`          // reason for the node, or why there is none
	Check  bool   `json:"check,omitempty"` // whether the node must first prove that it has replayed Want
	Want   string `json:"want,omitempty"`  // WAL position that the read must see
	Pins   bool   `json:"pins,omitempty"`  // whether the session would keep the connection

	Companion string `json:"companion,omitempty"` // state of the connection to companions, as text; "" if the DSN names none
}

// Explain returns to which node sql would be sent at this moment, and why. It applies the
// options of ctx, such as hints, session and consistency level. It does not execute sql.
func (c *Cluster) Explain(ctx context.Context, sql string) (Route, error) {
	if err := c.start(); err != nil {
		return Route{}, err
	}
	s := Conn{cluster: c}
	var q query
	if err := s.newQuery(ctx, &q, sql, nil); err != nil {
		return Route{}, err
	}
	q.session = q.session.clone() // ErrWriteLost is returned once: leave it to a statement of the session
	route := Route{SQL: sql, Class: q.stmt.Class.String(), Why: q.stmt.Reason, Pins: q.stmt.Class == router.Session}
	var p place
	var t tries
	if c.offloads(&q) {
		t.strong = c.currentState(ctx)
	}
	err := c.locate(ctx, &q, &t, &p)
	if c.listener != nil {
		route.Companion = c.companionStatus(c.board.Peek().Told).String()
	}
	if err != nil {
		route.Reason = err.Error()
		return route, err
	}
	route.Node, route.Reason, route.Check = p.node.name, p.reason, p.mustProve
	if v := nodeIn(c.board.Peek(), p.node.name); v != nil {
		route.Role = v.Role.String()
		if v.State != topology.StateUp {
			route.Reason += "; it is " + v.State.String()
		}
	}
	if p.minLSN != 0 {
		route.Want = p.minLSN.String()
	}
	return route, nil
}

// ReplicaForRead returns the name of the replica to which strategy would send a read at this
// moment. It waits only until the state of the cluster is known. It returns ErrNoReplica if
// no replica may answer.
func (c *Cluster) ReplicaForRead(ctx context.Context, strategy router.Balance) (string, error) {
	if err := c.start(); err != nil {
		return "", err
	}
	s := Conn{cluster: c, seed: c.conns.Add(1)}
	var q query
	if err := s.newQuery(ctx, &q, "SELECT", nil); err != nil {
		return "", err
	}
	for {
		r := c.routes.Load()
		if r.view.Settled || c.now().After(c.known) {
			need := router.Need{Zone: c.config.Zone, MaxLag: c.config.MaxLag, Now: c.now().UnixNano()}
			i := strategy.Pick(r.loads, &need, q.seed)
			if i < 0 {
				return "", unsent("", fmt.Errorf("%w: %s", ErrNoReplica, r.describe()))
			}
			return r.replicas[i].name, nil
		}
		select {
		case <-r.replaced:
		case <-ctx.Done():
			return "", interrupted(ctx, unsent("", ErrNoReplica))
		case <-c.ended.Done():
			return "", unsent("", ErrClosed)
		}
	}
}
