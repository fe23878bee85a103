package stage

import (
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// Cut makes a node execute the statement, and then end the connection without an answer.
var Cut = pgfake.Fault{Then: pgfake.Cut}

// NeverExecuted makes a COMMIT hang before its execution, until its connection ends.
var NeverExecuted = pgfake.Fault{Hang: true}

// TakeOver kills n1 and promotes n2.
func TakeOver(s *Stage) {
	s.Node(1).Kill()
	time.Sleep(Trip)
	s.Promote(s.Node(2))
}

// SetLatency sets the time of a round trip on all nodes.
func (s *Stage) SetLatency(d time.Duration) {
	for _, n := range s.Nodes() {
		n.SetLatency(d)
	}
}

// Stall stops replay on all replicas, and lets them receive one more commit. A read there then gives a
// session a position one byte beyond the replay position.
func (s *Stage) Stall() {
	s.Helper()
	s.Warm(Insert)
	for _, n := range s.Nodes()[1:] {
		n.StopReplay()
	}
	s.Exec(s.NewSession(), s.DB, Insert)
}

// CommitElsewhere commits something on the first node, as another program would.
func (s *Stage) CommitElsewhere() {
	s.Node(1).SetInsertLSN(s.Node(1).Position().LSN + 0x100)
	s.Node(1).Flush()
}

// HideCommit commits a write that the primary does not show for d, as if the commit were waiting for
// a synchronous standby. Replicas show it at once. open lists the IDs of transactions that stay open.
func (s *Stage) HideCommit(d time.Duration, open string) {
	s.Helper()
	before := s.Node(1).Position().LSN
	s.Exec(s.Context(), s.DB, Insert) // its transaction ID is 701, the first of the cluster
	s.NodeSet().PrimarySnapshot().Forget()
	until := time.Now().Add(d)
	s.HandleFunc(func(n *pgfake.Node, sql string) (pgfake.Reply, bool) {
		hidden := time.Now().Before(until)
		switch at := n.Position().LSN; {
		case strings.Contains(sql, "pg_xact_status(xid"):
			return pgfake.Row(open), true
		case n != s.Node(1), IsProbe(sql):
			return pgfake.Reply{}, false
		case sql == Visible && hidden:
			return pgfake.Row(int64(before)), true
		case strings.Contains(sql, "pg_current_snapshot()::") && hidden:
			return pgfake.Row(at, at, "on", "000000010000000000000001", "600:701:"+open), true
		case strings.Contains(sql, "pg_current_snapshot()::"):
			return pgfake.Row(at, at, "on", "000000010000000000000001", "600:999:"+open), true
		default:
			return pgfake.Reply{}, false
		}
	})
}
