package main

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/internal/wait"
)

// A setUp has what ping has found out about global reads with one connection string.
type setUp struct {
	cfg      *helios.Config
	replicas int                   // that reads may use
	hasWAL   bool                  // whether the servers offer the WAL functions
	tracker  *helios.TrackerStatus // nil if the connection string names none

	question offload.Question // that most reads have sent to the primary
	asked    offload.Sum      // its totals; zero if no read has asked
	lag      time.Duration    // the longest wait of a read for a replica
	failure  error            // of a read

	mayStream bool   // whether the role has REPLICATION, or is a superuser
	cloud     string // the service, if it is known to be one
}

// The trial has at least trialReads reads. It goes on while the tracker has not answered.
const (
	trialReads, warmUpReads = 10, 3
	trialPause              = 25 * time.Millisecond
	trackerPatience         = 2500 * time.Millisecond
)

// cloudRoles are the administrators' roles of services that stream no physical WAL to customers, by the page on roles in each
// vendor's manual.
var cloudRoles = [][2]string{
	{"rds_superuser", "Amazon RDS"},
	{"alloydbsuperuser", "AlloyDB"},
	{"cloudsqlsuperuser", "Cloud SQL"},
	{"azure_pg_admin", "Azure"},
	{"neon_superuser", "Neon"},
}

// trySetUp makes some global reads. They use no table.
func trySetUp(ctx context.Context, db *sql.DB, cluster *helios.Cluster, cfg *helios.Config) *setUp {
	s := &setUp{cfg: cfg, hasWAL: true}
	for _, n := range cluster.Status().Nodes {
		s.hasWAL = s.hasWAL && !lacksWAL(n.Proof)
		if n.Role == "replica" && n.Healthy {
			s.replicas++
		}
	}
	if s.replicas == 0 || s.excludesNodes() {
		return s
	}
	s.askAboutRoles(ctx, db)
	s.read(ctx, db, cluster)
	questions := (*engine.Cluster)(cluster).Nodes().Questions()
	for _, q := range []offload.Question{offload.PositionByCall, offload.PositionByStatement, offload.PositionWithDefaults} {
		if sum := questions.Sum(q); sum.Calls > s.asked.Calls {
			s.question, s.asked = q, sum
		}
	}
	return s
}

func (s *setUp) excludesNodes() bool {
	return s.cfg.TargetSessionAttrs != helios.TargetAny && s.cfg.TargetSessionAttrs != helios.TargetPreferStandby
}

// askAboutRoles finds out whether a tracker is possible. A role that may not read pg_roles learns nothing.
func (s *setUp) askAboutRoles(ctx context.Context, db *sql.DB) {
	ctx = helios.Primary(ctx)
	has := func(condition string, args ...any) (found bool) {
		return db.QueryRowContext(ctx, "SELECT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE "+condition+")", args...).Scan(&found) == nil && found
	}
	s.mayStream = has("rolname = session_user AND (rolsuper OR rolreplication)")
	if i := slices.IndexFunc(cloudRoles, func(role [2]string) bool { return has("rolname = $1", role[0]) }); i >= 0 {
		s.cloud = cloudRoles[i][1]
	}
}

// read makes reads that wait for a replica.
func (s *setUp) read(ctx context.Context, db *sql.DB, cluster *helios.Cluster) {
	waiting := helios.WithCatchUp(helios.WithConsistency(ctx, helios.Global), offload.LongLag)
	begun, settled := time.Now(), false
	for i := 0; (i < trialReads && s.lag < offload.LongLag/4) || (!settled && time.Since(begun) < trackerPatience); i++ {
		sent := time.Now()
		if _, err := db.ExecContext(waiting, "SELECT 1 + 1"); err != nil { // the operator makes the driver look at the catalog
			if i == 0 || ctx.Err() == nil {
				s.failure = err
			}
			break
		}
		if i >= warmUpReads {
			s.lag = max(s.lag, time.Since(sent))
		}
		s.tracker = cluster.Status().Tracker
		settled = s.tracker == nil || !slices.Contains([]string{tracker.StateIdle, tracker.StateNotReady, tracker.StateLate}, s.tracker.State)
		if wait.For(ctx, trialPause) != nil {
			break
		}
	}
	s.lag = max(s.lag, longLagOf(cluster.Status().Nodes))
}

// longLagOf returns the lag of the fastest replica, if that is too long for reads to wait; otherwise 0.
func longLagOf(nodes []helios.NodeStatus) (lag time.Duration) {
	for i := range nodes {
		switch n := &nodes[i]; {
		case n.Role != "replica" || !n.Healthy:
		case n.Lag < offload.LongLag:
			return 0
		case lag == 0 || n.Lag < lag:
			lag = n.Lag
		}
	}
	return lag
}

// globalAnswer is the output about global reads.
type globalAnswer struct {
	Level      string                `json:"consistency"`           // of the connection string
	Cost       string                `json:"cost"`                  // for people: what a global read costs the primary
	QuestionMS *float64              `json:"question_ms,omitempty"` // the mean time of the question to the primary, with its round trip
	Tracker    *helios.TrackerStatus `json:"tracker,omitempty"`     // omitted if the connection string names none
	Next       string                `json:"next,omitempty"`        // for people: the next step; omitted if the set-up is complete

	trackerText string
}

// text returns the paragraph.
func (a *globalAnswer) text() string {
	next := a.Next
	if next == "" {
		next = "none: this is the recommended set-up. If the primary should help busy replicas, add primary_reads=spill"
	}
	lines := []string{"\nglobal reads", "cost     " + a.Cost}
	if a.trackerText != "" {
		lines = append(lines, "tracker  "+a.trackerText)
	}
	return fmt.Sprintf("%s\n  next     %s\n", strings.Join(lines, "\n  "), next)
}
