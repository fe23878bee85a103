package engine_test

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/strong"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// strongOnReplicas makes all strong reads try a replica.
const strongOnReplicas = "consistency=strong&catch_up=200ms"

// playStrong is like play, but calls lookUpTables first.
func playStrong(t *testing.T, n int, params string, f func(s *stage)) {
	t.Helper()
	play(t, n, params, func(s *stage) {
		s.lookUpTables()
		f(s)
	})
}

// lookUpTables lets the driver look up the tables, and prepare the reads on the primary.
func (s *stage) lookUpTables() {
	s.Helper()
	s.node(helios.Primary(s.Context()), s.db)
	s.seen(helios.Primary(s.Context()), s.db)
	s.pass(3 * time.Second)
	s.ResetLog()
}

// readTogether runs n reads at the same time, and returns how many of them each node has answered.
func (s *stage) readTogether(n int) map[string]int {
	var mu sync.Mutex
	var reads sync.WaitGroup
	answered := map[string]int{}
	for range n {
		reads.Go(func() {
			name := s.node(s.Context(), s.db)
			mu.Lock()
			defer mu.Unlock()
			answered[name]++
		})
		s.pass(time.Microsecond)
	}
	reads.Wait()
	return answered
}

// whileReplicaReads calls f once, when n2 executes the query where for the next time.
func (s *stage) whileReplicaReads(f func()) {
	once := sync.OnceFunc(f)
	s.HandleFunc(func(n *pgfake.Node, sql string) (pgfake.Reply, bool) {
		if n == s.Node(2) && sql == where {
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
			playStrong(t, 2, tt.params, func(s *stage) {
				s.exec(s.Context(), s.db, insert)
				if route, err := s.cluster.Explain(s.Context(), where); err != nil || route.Node != tt.want+":5432" {
					s.Errorf("Explain() = %+v, %v; want %s", route, err, tt.want)
				}
				s.node(s.Context(), s.db)
				s.wantExecuted(where, tt.want)
			})
		})
	}
}

func TestStrongReadsWithSeveralSnapshotsStayOnThePrimary(t *testing.T) {
	playStrong(t, 2, strongOnReplicas, func(s *stage) {
		s.exec(s.Context(), s.db, where+"; "+where)
		tx, err := s.db.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true})
		if err != nil {
			s.Fatal(err)
		}
		defer tx.Rollback()
		s.node(s.Context(), tx)
		s.wantExecuted(where, "n1", "n1", "n1")
	})
}

func TestStrongReadsUseReplicasWhenThePrimaryHasNoFreeConnection(t *testing.T) {
	playStrong(t, 2, "consistency=strong&pool_max_conns=2", func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		if got := s.readTogether(5); got["n1"] != 3 || got["n2"] != 2 {
			s.Errorf("reads by node: %v, want 2 on n2, one for each connection, and the others on n1", got)
		}
	})
}

// There are more reads than connections, and the checks must still get one.
func TestStrongReadsShareTheQuestionToThePrimary(t *testing.T) {
	playStrong(t, 2, rare+"&pool_max_conns=10&"+strongOnReplicas, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		s.readTogether(100) // makes the connections
		s.pass(longestStrongRest)
		s.ResetLog()
		if got := s.readTogether(100); got["n2"] != 100 || s.questions() != 2 {
			s.Errorf("reads by node: %v, with %d questions; want all on n2, with one question for the first and one for the others", got, s.questions())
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
			playStrong(t, 2, strongOnReplicas+"&lsn=off"+tt.params, func(s *stage) {
				s.Node(2).FollowAfter(tt.lag)
				writer := s.session()
				defer s.finish(writer)
				s.exec(s.Context(), writer, "SET synchronous_commit = "+tt.syncCommit)
				s.exec(s.Context(), writer, insert)
				if got, want := s.seen(s.Context(), s.db), s.Node(1).Position().LSN; got < want {
					s.Errorf("the read saw the WAL up to %s, want %s", got, want)
				}
				if nodes := s.executed(visible); nodes[len(nodes)-1] != tt.want {
					s.Errorf("the read ran on %v, want %s last", nodes, tt.want)
				}
			})
		})
	}
}

func TestStrongReadsLeaveAReplicaAloneThatWasBehind(t *testing.T) {
	playStrong(t, 2, rare+"&"+strongOnReplicas, func(s *stage) {
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, insert)
		s.node(s.Context(), s.db)
		s.pass(2 * trip)
		s.costs(1, "the next read", func() { s.node(s.Context(), s.db) })
		s.Node(2).FollowImmediately()
		s.pass(longestStrongRest)
		if got := s.node(s.Context(), s.db); got != "n2" {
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
			playStrong(t, 2, rare+"&"+strongOnReplicas, func(s *stage) {
				s.setLatency(200 * time.Microsecond)
				s.hideCommit(tt.hidden, tt.open)
				saw := s.seen(s.Context(), s.db)
				if nodes := s.executed(visible); nodes[len(nodes)-1] != tt.want {
					s.Errorf("the read ran on %v, want %s last", nodes, tt.want)
				}
				if next := s.seen(helios.Primary(s.Context()), s.db); next < saw {
					s.Errorf("a read saw the WAL up to %s, the next one only up to %s", saw, next)
				}
			})
		})
	}
}

func TestThePrimaryAnswersAStrongReadThatCannotBeChecked(t *testing.T) {
	const snapshotOfReplica = `~pg_snapshot_xmax`
	for name, fault := range map[string]func(s *stage){
		"the check fails":   func(s *stage) { s.Node(2).Inject(snapshotOfReplica, 1, pgfake.Fail("53200", "out of memory")) },
		"the check hangs":   func(s *stage) { s.Node(2).Inject(snapshotOfReplica, 1, pgfake.Fault{Hang: true}) },
		"the replica dies":  func(s *stage) { time.AfterFunc(2*trip+time.Millisecond, s.Node(2).Kill) },
		"replay cancels it": func(s *stage) { s.Node(2).Inject(where, 0, pgfake.Fail("40001", "conflict with recovery")) },
		"its disk is full":  func(s *stage) { s.Node(2).Inject(where, 1, pgfake.Fail("53100", "no space left")) },
		"there is no position": func(s *stage) {
			s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()*", 1, pgfake.Fail("53200", "out of memory"))
		},
		"the check needs a new connection, as after a restart": func(s *stage) {
			s.whileReplicaReads(func() {
				p := s.nodes().Routes().Node("n2")
				if conn, err := p.Borrow(s.Context()); err == nil {
					p.Discard(conn)
				}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			playStrong(t, 2, rare+"&replica_fallback=error&retry=off&"+strongOnReplicas, func(s *stage) {
				s.exec(s.Context(), s.db, insert)
				before := s.node(s.Context(), s.db)
				fault(s)
				if got := s.node(s.Context(), s.db); before != "n2" || got != "n1" {
					s.Errorf("reads before and with the fault went to %s and %s, want n2 and n1", before, got)
				}
				s.pass(2 * time.Second) // until the driver has cancelled a question that hangs
			})
		})
	}
}

// Open transactions leave no connection to the replica for the check, and then none for the read.
func TestAStrongReadDoesNotWaitForConnectionsOfItsCaller(t *testing.T) {
	playStrong(t, 2, strongOnReplicas+"&pool_max_conns=2", func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		for open := 1; open <= 2; open++ {
			tx, err := s.db.BeginTx(helios.WithConsistency(s.Context(), helios.Eventual), &sql.TxOptions{ReadOnly: true})
			if err != nil {
				s.Fatal(err)
			}
			s.node(s.Context(), tx)
			s.pass(2 * longestStrongRest)
			begun := time.Now()
			if got := s.node(s.Context(), s.db); got != "n1" || time.Since(begun) > 3*strong.ConnWait {
				s.Errorf("with %d open transactions the read took %v on %s, want n1 within %v", open, time.Since(begun), got, 3*strong.ConnWait)
			}
		}
	})
}

func TestAStrongReadIsNotRepeatedAfterItsStatementTimeout(t *testing.T) {
	playStrong(t, 2, strongOnReplicas, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		s.Node(2).Inject(where, 1, pgfake.Fail(fault.CodeCanceled, "canceling statement due to statement timeout"))
		s.wantCode("the read", s.db.QueryRow(where).Scan(new(string)), fault.CodeCanceled)
	})
}

// The answer of the replica may contain commits that the new primary lacks.
func TestAStrongReadIsRepeatedAfterAFailover(t *testing.T) {
	playStrong(t, 3, strongOnReplicas+"&probe_interval=100ms&zone=a&zones=a,a,b", func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		s.pass(time.Second) // until a probe has found the write on n2
		s.whileReplicaReads(func() {
			s.Node(1).Kill()
			s.Promote(s.Node(3))
			<-time.After(time.Second)
		})
		s.node(s.Context(), s.db)
		s.wantExecuted(where, "n2", "n3")
	})
}

func TestAStrongReadEndsWithItsContext(t *testing.T) {
	playStrong(t, 2, rare+"&pool_max_conns=2&"+strongOnReplicas, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		for limit := trip / 2; limit < 3*trip; limit += trip { // during each of its round trips
			s.node(s.Context(), s.db)
			ctx, cancel := context.WithTimeout(s.Context(), limit)
			s.within(limit, "the read", func() {
				s.wantError("the read", s.db.QueryRowContext(ctx, where).Scan(new(string)), context.DeadlineExceeded)
			})
			cancel()
			s.pass(2 * time.Second)
			if n := s.nodes().Routes().Node("n2"); n.Conns().Busy != 0 {
				s.Errorf("after %v: %d connections are in use, want none", limit, n.Conns().Busy)
			}
			if got := s.node(s.Context(), s.db); got != "n2" { // the replica has one slot for strong reads
				s.Errorf("after %v: the next read went to %s, want n2", limit, got)
			}
		}
	})
}
