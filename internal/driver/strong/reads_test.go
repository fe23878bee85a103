package strong_test

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/strong"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// longestStrongRest is a time of package strong that the stories depend on.
const longestStrongRest = time.Second

// strongOnReplicas makes all strong reads try a replica.
const strongOnReplicas = "consistency=strong&catch_up=200ms"

// playStrong is like stage.Play, but calls lookUpTables first.
func playStrong(t *testing.T, n int, params string, f func(s *stage.Stage)) {
	t.Helper()
	stage.Play(t, n, params, func(s *stage.Stage) {
		lookUpTables(s)
		f(s)
	})
}

// lookUpTables lets the driver look up the tables, and prepare the reads on the primary.
func lookUpTables(s *stage.Stage) {
	s.Helper()
	s.ReadNode(helios.Primary(s.Context()), s.DB)
	s.Seen(helios.Primary(s.Context()), s.DB)
	s.Pass(3 * time.Second)
	s.ResetLog()
}

// readTogether runs n reads at the same time, and returns how many of them each node has answered.
func readTogether(s *stage.Stage, n int) map[string]int {
	var mu sync.Mutex
	var reads sync.WaitGroup
	answered := map[string]int{}
	for range n {
		reads.Go(func() {
			name := s.ReadNode(s.Context(), s.DB)
			mu.Lock()
			defer mu.Unlock()
			answered[name]++
		})
		s.Pass(time.Microsecond)
	}
	reads.Wait()
	return answered
}

// whileReplicaReads calls f once, when n2 executes the query where for the next time.
func whileReplicaReads(s *stage.Stage, f func()) {
	once := sync.OnceFunc(f)
	s.HandleFunc(func(n *pgfake.Node, sql string) (pgfake.Reply, bool) {
		if n == s.Node(2) && sql == stage.Where {
			once()
		}
		return pgfake.Reply{}, false
	})
}

func TestWhereAStrongReadRuns(t *testing.T) {
	for name, tt := range map[string]struct{ params, want string }{
		"the primary has a free connection":   {"consistency=strong", "n1"},
		"with catch_up":                       {strongOnReplicas, "n2"},
		"without positions of writes":         {strongOnReplicas + "&lsn=off", "n2"},
		"a view may call a volatile function": {strongOnReplicas + "&read_functions=report", "n1"},
		"two connections":                     {strongOnReplicas + "&pool_max_conns=2", "n2"},
		"no connection for the check":         {strongOnReplicas + "&pool_max_conns=1", "n1"},
		"only the primary is allowed":         {strongOnReplicas + "&target_session_attrs=primary", "n1"},
	} {
		t.Run(name, func(t *testing.T) {
			playStrong(t, 2, tt.params, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				if route, err := s.Driver.Explain(s.Context(), stage.Where); err != nil || route.Node != tt.want+":5432" {
					s.Errorf("Explain() = %+v, %v; want %s", route, err, tt.want)
				}
				s.ReadNode(s.Context(), s.DB)
				s.WantExecuted(stage.Where, tt.want)
			})
		})
	}
}

func TestStrongReadsWithSeveralSnapshotsStayOnThePrimary(t *testing.T) {
	playStrong(t, 2, strongOnReplicas, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Where+"; "+stage.Where)
		tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true})
		must.OK(s.T, err)
		defer tx.Rollback()
		s.ReadNode(s.Context(), tx)
		s.WantExecuted(stage.Where, "n1", "n1", "n1")
	})
}

func TestStrongReadsUseReplicasWhenThePrimaryHasNoFreeConnection(t *testing.T) {
	playStrong(t, 2, "consistency=strong&pool_max_conns=2", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		if got := readTogether(s, 5); got["n1"] != 3 || got["n2"] != 2 {
			s.Errorf("reads by node: %v, want 2 on n2, one for each connection, and the others on n1", got)
		}
	})
}

// There are more reads than connections, and the checks must still get one.
func TestStrongReadsShareTheQueryToThePrimary(t *testing.T) {
	playStrong(t, 2, stage.Rare+"&pool_max_conns=10&"+strongOnReplicas, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		readTogether(s, 100) // makes the connections
		s.Pass(longestStrongRest)
		s.ResetLog()
		if got := readTogether(s, 100); got["n2"] != 100 || s.PositionQueries() != 2 {
			s.Errorf("reads by node: %v, with %d queries; want all on n2, with one query for the first and one for the others", got, s.PositionQueries())
		}
	})
}

// With lsn=off the driver knows as little of the write as of one by another program.
func TestAStrongReadSeesAWriteThatTheReplicaLacks(t *testing.T) {
	for name, tt := range map[string]struct {
		params, syncCommit string
		lag                time.Duration
		want               string
	}{
		"the replica catches up": {"", "on", 150 * time.Millisecond, "n2"},
		"it stays behind":        {"", "on", time.Hour, "n1"},
		"without fallback":       {"&replica_fallback=error", "on", time.Hour, "n1"},
		"the write has no flush": {"", "off", time.Millisecond, "n1"},
	} {
		t.Run(name, func(t *testing.T) {
			playStrong(t, 2, strongOnReplicas+"&lsn=off"+tt.params, func(s *stage.Stage) {
				s.Node(2).FollowAfter(tt.lag)
				writer := s.Session()
				defer s.Finish(writer)
				s.Exec(s.Context(), writer, "SET synchronous_commit = "+tt.syncCommit)
				s.Exec(s.Context(), writer, stage.Insert)
				if got, want := s.Seen(s.Context(), s.DB), s.Node(1).Position().LSN; got < want {
					s.Errorf("the read saw the WAL up to %s, want %s", got, want)
				}
				if nodes := s.Executed(stage.Visible); nodes[len(nodes)-1] != tt.want {
					s.Errorf("the read ran on %v, want %s last", nodes, tt.want)
				}
			})
		})
	}
}

func TestStrongReadsLeaveAReplicaAloneThatWasBehind(t *testing.T) {
	playStrong(t, 2, stage.Rare+"&"+strongOnReplicas, func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.ReadNode(s.Context(), s.DB)
		s.Pass(2 * stage.Trip)
		s.Costs(1, "the next read", func() { s.ReadNode(s.Context(), s.DB) })
		s.Node(2).FollowImmediately()
		s.Pass(longestStrongRest)
		if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
			s.Errorf("when the replica had caught up, the read went to %s, want n2", got)
		}
	})
}

func TestAStrongReadShowsNoCommitThatThePrimaryHides(t *testing.T) {
	for name, tt := range map[string]struct {
		hidden     time.Duration
		open, want string
	}{
		"for long":               {time.Hour, "", "n1"},
		"for a moment":           {5 * time.Millisecond, "", "n2"},
		"only open transactions": {0, "600,650", "n2"},
	} {
		t.Run(name, func(t *testing.T) {
			playStrong(t, 2, stage.Rare+"&"+strongOnReplicas, func(s *stage.Stage) {
				s.SetLatency(200 * time.Microsecond)
				s.HideCommit(tt.hidden, tt.open)
				saw := s.Seen(s.Context(), s.DB)
				if nodes := s.Executed(stage.Visible); nodes[len(nodes)-1] != tt.want {
					s.Errorf("the read ran on %v, want %s last", nodes, tt.want)
				}
				if next := s.Seen(helios.Primary(s.Context()), s.DB); next < saw {
					s.Errorf("a read saw the WAL up to %s, the next one only up to %s", saw, next)
				}
			})
		})
	}
}

func TestThePrimaryAnswersAStrongReadThatCannotBeChecked(t *testing.T) {
	const snapshotOfReplica = `~pg_snapshot_xmax`
	for name, fault := range map[string]func(s *stage.Stage){
		"the check fails":   func(s *stage.Stage) { s.Node(2).Inject(snapshotOfReplica, 1, pgfake.Fail("53200", "out of memory")) },
		"the check hangs":   func(s *stage.Stage) { s.Node(2).Inject(snapshotOfReplica, 1, pgfake.Fault{Hang: true}) },
		"the replica dies":  func(s *stage.Stage) { time.AfterFunc(2*stage.Trip+time.Millisecond, s.Node(2).Kill) },
		"replay cancels it": func(s *stage.Stage) { s.Node(2).Inject(stage.Where, 0, pgfake.Fail("40001", "conflict with recovery")) },
		"its disk is full":  func(s *stage.Stage) { s.Node(2).Inject(stage.Where, 1, pgfake.Fail("53100", "no space left")) },
		"there is no position": func(s *stage.Stage) {
			s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()*", 1, pgfake.Fail("53200", "out of memory"))
		},
		"the check needs a new connection, as after a restart": func(s *stage.Stage) {
			whileReplicaReads(s, func() {
				p := s.NodeSet().Routes().Node("n2")
				if conn, err := p.Borrow(s.Context()); err == nil {
					p.Discard(conn)
				}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			playStrong(t, 2, stage.Rare+"&replica_fallback=error&retry=off&"+strongOnReplicas, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				before := s.ReadNode(s.Context(), s.DB)
				fault(s)
				if got := s.ReadNode(s.Context(), s.DB); before != "n2" || got != "n1" {
					s.Errorf("reads before and with the fault went to %s and %s, want n2 and n1", before, got)
				}
				s.Pass(2 * time.Second) // until the driver has cancelled a query that hangs
			})
		})
	}
}

// Open transactions leave no connection to the replica for the check, and then none for the read.
func TestAStrongReadDoesNotWaitForConnectionsOfItsCaller(t *testing.T) {
	playStrong(t, 2, strongOnReplicas+"&pool_max_conns=2", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		for open := 1; open <= 2; open++ {
			tx, err := s.DB.BeginTx(helios.WithConsistency(s.Context(), helios.Eventual), &sql.TxOptions{ReadOnly: true})
			must.OK(s.T, err)
			s.ReadNode(s.Context(), tx)
			s.Pass(2 * longestStrongRest)
			begun := time.Now()
			if got := s.ReadNode(s.Context(), s.DB); got != "n1" || time.Since(begun) > 3*strong.ConnWait {
				s.Errorf("with %d open transactions the read took %v on %s, want n1 within %v", open, time.Since(begun), got, 3*strong.ConnWait)
			}
		}
	})
}

func TestAStrongReadIsNotRepeatedAfterItsStatementTimeout(t *testing.T) {
	playStrong(t, 2, strongOnReplicas, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(2).Inject(stage.Where, 1, pgfake.Fail(fault.CodeCanceled, "canceling statement due to statement timeout"))
		s.WantCode("the read", s.DB.QueryRow(stage.Where).Scan(new(string)), fault.CodeCanceled)
	})
}

// The answer of the replica may contain commits that the new primary lacks.
func TestAStrongReadIsRepeatedAfterAFailover(t *testing.T) {
	playStrong(t, 3, strongOnReplicas+"&probe_interval=100ms&zone=a&zones=a,a,b", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Pass(time.Second) // until a probe has found the write on n2
		whileReplicaReads(s, func() {
			s.Node(1).Kill()
			s.Promote(s.Node(3))
			<-time.After(time.Second)
		})
		s.ReadNode(s.Context(), s.DB)
		s.WantExecuted(stage.Where, "n2", "n3")
	})
}

func TestAStrongReadEndsWithItsContext(t *testing.T) {
	playStrong(t, 2, stage.Rare+"&pool_max_conns=2&"+strongOnReplicas, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		for limit := stage.Trip / 2; limit < 3*stage.Trip; limit += stage.Trip { // during each of its round trips
			s.ReadNode(s.Context(), s.DB)
			ctx, cancel := context.WithTimeout(s.Context(), limit)
			s.Within(limit, "the read", func() {
				s.WantError("the read", s.DB.QueryRowContext(ctx, stage.Where).Scan(new(string)), context.DeadlineExceeded)
			})
			cancel()
			s.Pass(2 * time.Second)
			if n := s.NodeSet().Routes().Node("n2"); n.Conns().Busy != 0 {
				s.Errorf("after %v: %d connections are in use, want none", limit, n.Conns().Busy)
			}
			if got := s.ReadNode(s.Context(), s.DB); got != "n2" { // the replica has one slot for strong reads
				s.Errorf("after %v: the next read went to %s, want n2", limit, got)
			}
		}
	})
}
