package engine_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/wal"
)

func TestReadGoesOnlyWhereTheWriteIsVisible(t *testing.T) {
	for name, tt := range map[string]struct {
		stale []int // numbers of the replicas that do not replay
		want  []string
	}{
		"every replica is fresh":    {nil, []string{"n2", "n3"}},
		"only n3 is fresh":          {[]int{2}, []string{"n3"}},
		"only n2 is fresh":          {[]int{3}, []string{"n2"}},
		"only the primary is fresh": {[]int{2, 3}, []string{"n1"}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, rare, func(s *stage) {
				for _, i := range tt.stale {
					s.Node(i).StopReplay()
				}
				s.exec(s.Context(), s.db, insert)
				for range 20 {
					if got := s.node(s.Context(), s.db); !slices.Contains(tt.want, got) {
						s.Fatalf("a read after the write went to %s, want one of %v", got, tt.want)
					}
				}
			})
		})
	}
}

func TestReadsSeeEarlierWritesOfTheirSession(t *testing.T) {
	t.Parallel() // one of the slowest tests
	for _, params := range []string{
		"lsn=eager", "lsn=lazy", "balance=round_robin", "balance=latency", "balance=random", "lsn=lazy&balance=round_robin&pool_max_conns=2",
	} {
		for _, how := range []string{"Exec", "Tx", "Conn"} {
			if testing.Short() && how != "Exec" && params != "lsn=eager" {
				continue
			}
			t.Run(params+" "+how, func(t *testing.T) {
				play(t, 3, params, func(s *stage) {
					s.Node(2).FollowAfter(35 * time.Millisecond)
					s.Node(3).FollowAfter(90 * time.Millisecond)
					var clients sync.WaitGroup
					for range 6 {
						clients.Go(func() { s.writeAndRead(how) })
					}
					clients.Wait()
					if stats := s.cluster.Stats(); stats.Reads["n2:5432"]+stats.Reads["n3:5432"] == 0 {
						s.Error("no read went to a replica, want some")
					}
				})
			})
		}
	}
}

// writeAndRead writes in a session of its own, and checks that reads of the session see the writes.
// The writes use the *sql.DB ("Exec"), a *sql.Conn ("Conn") or a transaction ("Tx").
func (s *stage) writeAndRead(how string) {
	ctx := helios.WithSession(s.Context(), helios.NewSession())
	conn := s.session()
	defer conn.Close()
	for range 15 {
		before := s.Node(1).Position().LSN
		switch how {
		case "Exec":
			s.exec(ctx, s.db, insert)
		case "Conn":
			s.exec(ctx, conn, insert)
		case "Tx":
			tx, err := s.db.BeginTx(ctx, nil)
			if err != nil {
				s.Error(err)
				return
			}
			s.exec(s.Context(), tx, insert)
			if err := tx.Commit(); err != nil {
				s.Error(err)
			}
		}
		for range 3 {
			if got := wal.LSN(one[int64](s, ctx, s.db, visible)); got <= before {
				s.Errorf("a read saw the WAL up to %v, want more than %v, because its session has written since", got, before)
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func TestReplicaThatCaughtUpIsReadAgain(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, insert)
		if got := s.node(s.Context(), s.db); got != "n1" {
			s.Errorf("while n2 is behind, the read went to %s, want n1", got)
		}
		s.Node(2).FollowImmediately()
		time.Sleep(2 * longestRest)
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("after n2 caught up, the read went to %s, want n2", got)
		}
	})
}

// While n2 is behind, only n3 gets reads. n2 gets reads again when a probe shows that it has
// replayed the write.
func TestReadsAreBalancedAgainWhenAReplicaHasCaughtUp(t *testing.T) {
	play(t, 3, "", func(s *stage) {
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, insert)
		for range 10 {
			if got := s.node(s.Context(), s.db); got != "n3" {
				s.Errorf("while n2 is behind, the read went to %s, want n3", got)
			}
		}
		s.Node(2).FollowImmediately()
		time.Sleep(2 * time.Second) // wait for the next probe
		answers := map[string]int{}
		for range 100 {
			answers[s.node(s.Context(), s.db)]++
		}
		if answers["n2"] < 20 || answers["n3"] < 20 {
			s.Errorf("reads went to %v, want at least 20 on each replica", answers)
		}
	})
}

func TestOnlyTheSessionThatWroteAvoidsAStaleReplica(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.Node(2).StopReplay()
		alice, bob := helios.WithSession(s.Context(), helios.NewSession()), helios.WithSession(s.Context(), helios.NewSession())
		named, other := helios.WithSessionID(s.Context(), "user-42"), helios.WithSessionID(s.Context(), "user-43")
		s.exec(alice, s.db, insert)
		s.exec(named, s.db, insert)
		for name, tt := range map[string]struct {
			ctx  context.Context
			want string
		}{
			"the session that wrote":           {alice, "n1"},
			"another session":                  {bob, "n2"},
			"the named session that wrote":     {named, "n1"},
			"the same name in another context": {helios.WithSessionID(s.Context(), "user-42"), "n1"},
			"another named session":            {other, "n2"},
			"no session in the context":        {s.Context(), "n1"},
			"a new session with the token":     {withTokenOf(s, alice), "n1"},
			"a new session without the token":  {helios.WithSession(s.Context(), helios.NewSession()), "n2"},
			"a new session below a named one":  {helios.WithSession(named, helios.NewSession()), "n2"},
		} {
			if got := s.node(tt.ctx, s.db); got != tt.want {
				s.Errorf("%s: the read went to %s, want %s", name, got, tt.want)
			}
		}
	})
}

// withTokenOf returns a context with a new session, which starts from the token of ctx's session. The
// token is converted to text and parsed again.
func withTokenOf(s *stage, ctx context.Context) context.Context {
	token, err := helios.ParseToken(tokenOf(ctx).String())
	if err != nil {
		s.Fatal(err)
	}
	session := helios.NewSession()
	session.Advance(token)
	return helios.WithSession(s.Context(), session)
}

func TestNamedSessionIsForgottenAfterItsTimeout(t *testing.T) {
	play(t, 2, rare+"&session_timeout=1m", func(s *stage) {
		s.Node(2).StopReplay()
		ctx := helios.WithSessionID(s.Context(), "user-42")
		s.exec(ctx, s.db, insert)
		for range 4 { // each read renews the timeout
			time.Sleep(50 * time.Second)
			if got := s.node(ctx, s.db); got != "n1" {
				s.Fatalf("while the session is used its read goes to %s, want n1", got)
			}
		}
		time.Sleep(2*time.Minute + time.Second)
		if got := s.node(ctx, s.db); got != "n2" {
			s.Errorf("after the timeout the read goes to %s, want n2", got)
		}
		if got := s.cluster.Stats().Sessions; got != 1 {
			s.Errorf("%d named sessions are kept, want 1", got)
		}
	})
}

func TestExpiredNamedSessionsAreFreedWithoutFurtherUse(t *testing.T) {
	play(t, 1, rare+"&session_timeout=1m", func(s *stage) {
		for range 3 { // after all sessions have expired, the next ones are freed too
			for i := range 1000 {
				s.cluster.Session(fmt.Sprint("user", i))
			}
			time.Sleep(time.Minute - time.Second)
			if got := s.cluster.Stats().Sessions; got != 1000 {
				s.Errorf("%d sessions before their timeout, want 1000", got)
			}
			time.Sleep(3 * time.Minute)
			if got := s.cluster.Stats().Sessions; got != 0 {
				s.Errorf("%d sessions long after their timeout, want none", got)
			}
		}
	})
}

func TestIdleNamedSessionIsKeptForItsTimeout(t *testing.T) {
	play(t, 2, rare+"&session_timeout=1m", func(s *stage) {
		s.Node(2).StopReplay()
		for wait := range 6 {
			ctx := helios.WithSessionID(s.Context(), fmt.Sprint("user", wait))
			s.exec(ctx, s.db, insert)
			time.Sleep(time.Duration(wait) * 11 * time.Second)
			if got := s.node(ctx, s.db); got != "n1" {
				s.Errorf("%d s after the write the read goes to %s, want n1", wait*11, got)
			}
		}
	})
}

func TestConsistencyDecidesWhetherAStaleReplicaIsRead(t *testing.T) {
	play(t, 2, "probe_interval=100ms", func(s *stage) {
		time.Sleep(2 * time.Second)
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, insert)
		nodes := func(when string, want map[helios.Consistency]string) {
			for level, node := range want {
				if got := s.node(helios.WithConsistency(s.Context(), level), s.db); got != node {
					s.Errorf("%s: a read with consistency=%v goes to %s, want %s", when, level, got, node)
				}
				if got := one[string](s, s.Context(), s.db, where, helios.AtLevel(level)); got != node {
					s.Errorf("%s: a read with AtLevel(%v) goes to %s, want %s", when, level, got, node)
				}
			}
		}
		nodes("at once", map[helios.Consistency]string{helios.Eventual: "n2", helios.Bounded(time.Second): "n2", helios.PerSession: "n1", helios.Strong: "n1", helios.Bounded(0): "n1"})
		time.Sleep(2 * time.Second)
		nodes("later", map[helios.Consistency]string{helios.Eventual: "n2", helios.Bounded(time.Second): "n1", helios.PerSession: "n1", helios.Strong: "n1"})
		s.Node(2).FollowImmediately()
		time.Sleep(time.Second)
		nodes("caught up", map[helios.Consistency]string{helios.Eventual: "n2", helios.Bounded(time.Second): "n2", helios.PerSession: "n2", helios.Strong: "n1"})
	})
}

func TestDSNSetsTheDefaultConsistency(t *testing.T) {
	for level, want := range map[string]string{"eventual": "n2", "session": "n1", "strong": "n1"} {
		t.Run(level, func(t *testing.T) {
			play(t, 2, rare+"&consistency="+level, func(s *stage) {
				s.Node(2).StopReplay()
				s.exec(s.Context(), s.db, insert)
				if got := s.node(s.Context(), s.db); got != want {
					s.Errorf("the read goes to %s, want %s", got, want)
				}
			})
		})
	}
}

func TestHintsChooseTheNode(t *testing.T) {
	play(t, 3, rare, func(s *stage) {
		bg := s.Context()
		for name, tt := range map[string]struct {
			ctx  context.Context
			text string
			args []any
			want string
		}{
			"Primary":                               {helios.Primary(bg), where, nil, "n1"},
			"Replica":                               {helios.Replica(bg), where, nil, "n2 n3"},
			"Node":                                  {helios.Node(bg, "n3"), where, nil, "n3"},
			"Node with its port":                    {helios.Node(bg, "n3:5432"), where, nil, "n3"},
			"OnPrimary":                             {bg, where, []any{helios.OnPrimary}, "n1"},
			"OnNode":                                {bg, where, []any{helios.OnNode("n2")}, "n2"},
			"OnReplica overrides Primary":           {helios.Primary(bg), where, []any{helios.OnReplica}, "n2 n3"},
			"the inner context overrides the outer": {helios.Replica(helios.Primary(bg)), where, nil, "n2 n3"},
			"a leading comment":                     {bg, "/* helios:primary */ " + where, nil, "n1"},
			"a leading comment for replicas":        {bg, "/* helios:replica */ " + where, nil, "n2 n3"},
			"a comment at the end is ignored":       {bg, where + " /* helios:primary */", nil, "n2 n3"},
			"a context overrides the comment":       {helios.Replica(bg), "/* helios:primary */ " + where, nil, "n2 n3"},
			"no hint":                               {bg, where, nil, "n2 n3"},
		} {
			for range 5 {
				if got := one[string](s, tt.ctx, s.db, tt.text, tt.args...); !slices.Contains(strings.Fields(tt.want), got) {
					s.Errorf("%s: the read went to %s, want one of %s", name, got, tt.want)
				}
			}
		}
	})
}

func TestWriteWithAReplicaHintRunsOnThePrimary(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.exec(helios.Replica(s.Context()), s.db, insert)
		s.wantExecuted(insert, "n1")
	})
}

func TestNodeHintExcludesOtherNodes(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		_, err := s.db.ExecContext(helios.Node(s.Context(), "n2"), insert)
		s.wantCode("write on a replica", err, fault.CodeReadOnly)
		_, err = s.db.ExecContext(helios.Node(s.Context(), "n9"), insert)
		if err == nil || !strings.Contains(err.Error(), "n9") || !helios.SafeToRetry(err) {
			s.Errorf("write on an unknown node = %v, want an error that names the node and is safe to retry", err)
		}
		s.wantExecuted(insert)
		s.Node(2).Kill()
		if err := s.db.QueryRowContext(helios.Node(s.Context(), "n2"), where).Scan(new(string)); err == nil {
			s.Error("a read on a dead node succeeded")
		}
		s.wantExecuted(where)
	})
}

func TestReadWithoutFallbackFailsIfNoReplicaIsUp(t *testing.T) {
	play(t, 2, "replica_fallback=error", func(s *stage) {
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("the read went to %s, want n2", got)
		}
		s.Node(2).Kill()
		time.Sleep(5 * time.Second)
		s.within(0, "the read", func() {
			err := s.db.QueryRow(where).Scan(new(string))
			s.wantError("read without a replica", err, helios.ErrNoReplica)
		})
		if got := s.node(helios.Primary(s.Context()), s.db); got != "n1" {
			s.Errorf("a read with a hint for the primary went to %s, want n1", got)
		}
		s.exec(s.Context(), s.db, insert)
	})
}

func TestReadWithoutFallbackWaitsForAReplicaToCatchUp(t *testing.T) {
	play(t, 2, "replica_fallback=error", func(s *stage) {
		s.node(s.Context(), s.db)
		s.Node(2).FollowAfter(3 * time.Second)
		s.exec(s.Context(), s.db, insert)
		begun := time.Now()
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("the read went to %s, want n2", got)
		}
		if took := time.Since(begun); took < 2*time.Second || took > 4*time.Second {
			s.Errorf("the read took %v, want about 3s", took)
		}
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, insert)
		begun = time.Now()
		err := s.db.QueryRow(where).Scan(new(string))
		s.wantError("read while the replica does not replay", err, helios.ErrNoReplica)
		if took := time.Since(begun); took < 10*time.Second || took > 11*time.Second {
			s.Errorf("the read failed after %v, want failover_wait", took)
		}
	})
}

func TestWritesNeedMinReplicas(t *testing.T) {
	play(t, 3, "min_replicas=2&failover_wait=3s", func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		s.Node(3).Kill()
		time.Sleep(5 * time.Second)
		s.ResetLog()
		s.within(3*time.Second, "the write", func() {
			_, err := s.db.Exec(insert)
			s.wantError("write with one replica", err, helios.ErrNoReplica)
		})
		s.wantExecuted(insert)
		s.node(helios.Primary(s.Context()), s.db)
		s.Node(3).Start()
		time.Sleep(2 * time.Second)
		s.exec(s.Context(), s.db, insert)
	})
}

func TestReplicaBeyondMaxLagIsNotRead(t *testing.T) {
	play(t, 3, "max_lag=500ms&consistency=eventual&probe_interval=100ms", func(s *stage) {
		time.Sleep(time.Second)
		s.Node(2).StopReplay()
		for range 20 {
			s.exec(s.Context(), s.db, insert)
			time.Sleep(100 * time.Millisecond)
		}
		for range 20 {
			if got := s.node(s.Context(), s.db); got != "n3" {
				s.Fatalf("a read went to %s, whose lag exceeds max_lag; want n3", got)
			}
		}
		s.Node(2).FollowImmediately()
		time.Sleep(time.Second)
		seen := map[string]bool{}
		for range 40 {
			seen[s.node(s.Context(), s.db)] = true
		}
		if !seen["n2"] {
			s.Error("no read went to n2 after it caught up")
		}
	})
}

func TestTargetSessionAttrsRestrictTheNodes(t *testing.T) {
	t.Run("primary", func(t *testing.T) {
		play(t, 2, rare+"&target_session_attrs=primary", func(s *stage) {
			if got := s.node(s.Context(), s.db); got != "n1" {
				s.Errorf("the read went to %s, want n1", got)
			}
			if got := s.node(helios.Replica(s.Context()), s.db); got != "n1" {
				s.Errorf("the read went to %s, want n1", got)
			}
		})
	})
	t.Run("standby", func(t *testing.T) {
		play(t, 2, rare+"&target_session_attrs=standby", func(s *stage) {
			if got := s.node(s.Context(), s.db); got != "n2" {
				s.Errorf("the read went to %s, want n2", got)
			}
			if err := s.db.PingContext(s.Context()); err != nil {
				s.Errorf("Ping() = %v", err)
			}
			ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
			defer cancel()
			_, err := s.db.ExecContext(ctx, insert)
			s.wantCode("write", err, fault.CodeReadOnly)
			s.wantExecuted(insert)
		})
	})
}

// refusingFiles maps an SQLSTATE to a source file of PostgreSQL that raises this error during
// recovery.
var refusingFiles = map[string]string{
	fault.CodeReadOnly: "utility.c", fault.CodeUnsupported: "plancat.c", fault.CodeNotPrerequisite: "xlogfuncs.c", fault.CodeInternal: "varsup.c",
}

// refusalInRecovery is the error of a server that refuses a statement because it is in recovery.
func refusalInRecovery(code string) pgfake.Fault {
	return pgfake.Fault{Err: &pgfake.Error{Code: code, File: refusingFiles[code], Message: "recovery is in progress"}}
}

func TestStatementRefusedByAReplicaRunsOnThePrimary(t *testing.T) {
	const read = "SELECT v FROM writing_view"
	for code := range refusingFiles {
		t.Run(code, func(t *testing.T) {
			play(t, 2, rare, func(s *stage) {
				s.Handle(read, pgfake.Row(int64(7)))
				s.Node(2).Inject(read, 0, refusalInRecovery(code))
				if got := one[int](s, s.Context(), s.db, read); got != 7 {
					s.Errorf("got %d, want 7", got)
				}
				s.wantExecuted(read, "n1")
				one[int](s, s.Context(), s.db, read)
				s.wantExecuted(read, "n1", "n1")
				if tried := len(s.Log()) - len(s.executed(read)); slices.ContainsFunc(s.Node(2).Log()[1:], func(e pgfake.Entry) bool { return e.SQL == read }) {
					s.Errorf("the statement was sent to the replica again; %d other statements", tried)
				}
				if got := s.cluster.Stats().Learned; got != 1 {
					s.Errorf("Learned = %d, want 1", got)
				}
			})
		})
	}
}

func TestErrorOfReplicaAndPrimaryIsReturned(t *testing.T) {
	const read = "SELECT v FROM nothing"
	play(t, 2, rare, func(s *stage) {
		for _, node := range s.Nodes() {
			node.Handle(read, pgfake.Row(int64(7)))
			node.Inject(read, 0, pgfake.Fail(fault.CodeUnsupported, "no such feature"))
		}
		err := s.db.QueryRow(read).Scan(new(int))
		s.wantCode("QueryRow", err, fault.CodeUnsupported)
	})
}

func TestReadCancelledByReplayRunsOnAnotherNode(t *testing.T) {
	for _, code := range []string{fault.CodeSerialization, fault.CodeDeadlock} {
		for n := 2; n <= 3; n++ {
			t.Run(fmt.Sprintf("%s with %d nodes", code, n), func(t *testing.T) {
				play(t, n, rare, func(s *stage) {
					s.Node(2).Inject(where, 0, pgfake.Fail(code, "canceling statement due to conflict with recovery"))
					for range 10 {
						if got, want := s.node(s.Context(), s.db), fmt.Sprintf("n%d", []int{0, 0, 1, 3}[n]); got != want {
							s.Errorf("the read went to %s, want %s", got, want)
						}
					}
					if s.cluster.Stats().Conflicts == 0 {
						s.Error("no conflict was counted")
					}
				})
			})
		}
	}
}

func TestInvalidPreparedStatementIsPreparedAgain(t *testing.T) {
	invalid := map[string]pgfake.Error{
		"the statement is missing":    {Code: fault.CodeNoStatement, Message: "prepared statement does not exist"},
		"its result type has changed": {Code: fault.CodeUnsupported, Message: "cached plan must not change result type", Routine: "RevalidateCachedQuery"},
	}
	for name, refusal := range invalid {
		t.Run(name, func(t *testing.T) {
			play(t, 2, rare, func(s *stage) {
				s.node(s.Context(), s.db)
				s.node(helios.Primary(s.Context()), s.db)
				s.exec(s.Context(), s.db, insert)
				s.ResetLog()
				s.Node(2).Inject(where, 1, pgfake.Fault{AtBind: true, Err: &refusal})
				if got := s.node(s.Context(), s.db); got != "n2" {
					s.Errorf("the read went to %s, want n2", got)
				}
				if got := s.Node(2).Counters().Parses; got == 0 {
					s.Error("the statement was not prepared again")
				}
				s.Node(1).Inject(insert, 1, pgfake.Fault{AtBind: true, Err: &refusal})
				s.exec(s.Context(), s.db, insert)
				s.wantExecuted(insert, "n1")
				if got := s.cluster.Stats().Learned; got != 0 {
					s.Errorf("Learned = %d, want 0: the error does not mean that a replica refuses the statement", got)
				}
			})
			play(t, 1, rare, func(s *stage) {
				s.Node(1).Inject(insert, 0, pgfake.Fault{AtBind: true, Err: &refusal})
				_, err := s.db.Exec(insert)
				s.wantCode("a plan that stays invalid", err, refusal.Code)
			})
			play(t, 1, rare, func(s *stage) {
				tx, err := s.db.Begin()
				if err != nil {
					s.Fatal(err)
				}
				s.exec(s.Context(), tx, "UPDATE t SET v = 1")
				s.Node(1).Inject(insert, 1, pgfake.Fault{AtBind: true, Err: &refusal})
				_, err = tx.Exec(insert)
				s.wantCode("an invalid plan in a transaction", err, refusal.Code)
				if err := tx.Rollback(); err != nil {
					s.Error(err)
				}
				s.exec(s.Context(), s.db, insert)
			})
		})
	}
}

func TestReadOfATableThatAReplicaLacksRunsOnThePrimary(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		const read = "SELECT v FROM newborn"
		s.Handle(read, pgfake.Row(int64(7)))
		s.Node(2).StopReplay()
		s.Node(2).Inject(read, 0, pgfake.Fault{Err: &pgfake.Error{Code: "42P01", Message: "relation does not exist"}, AtParse: true})
		s.exec(s.Context(), s.db, "CREATE TABLE newborn (v int)")
		if got := one[int](s, s.Context(), s.db, read); got != 7 {
			s.Errorf("got %d, want 7", got)
		}
	})
}

func TestLostWriteIsReportedOncePerSession(t *testing.T) {
	play(t, 3, "", func(s *stage) {
		s.node(s.Context(), s.db)
		kept, lost := helios.WithSession(s.Context(), helios.NewSession()), helios.WithSession(s.Context(), helios.NewSession())
		s.exec(kept, s.db, insert)
		time.Sleep(trip)
		s.Node(2).StopReplay()
		s.Node(3).StopReplay()
		s.exec(lost, s.db, insert)
		time.Sleep(2 * time.Second)
		s.Node(1).Kill()
		time.Sleep(2 * time.Second)
		s.Promote(s.Node(2))
		time.Sleep(2 * time.Second)
		if got := s.node(kept, s.db); got == "n1" {
			s.Errorf("a read went to %s", got)
		}
		err := s.db.QueryRowContext(lost, where).Scan(new(string))
		s.wantError("the first read after the loss", err, helios.ErrWriteLost)
		s.node(lost, s.db)
		s.node(lost, s.db)
		err = s.db.QueryRow(where).Scan(new(string))
		s.wantError("the first read without a session", err, helios.ErrWriteLost)
		s.node(s.Context(), s.db)
		if got := s.cluster.Stats().WritesLost; got != 2 {
			s.Errorf("WritesLost = %d, want 2", got)
		}
		s.exec(lost, s.db, insert)
		if token := tokenOf(lost); token.Timeline != 2 {
			s.Errorf("token %v after a write on the new primary", token)
		}
		s.node(lost, s.db)
	})
}

func TestTokensMergeToTheNewest(t *testing.T) {
	at := func(timeline wal.Timeline, lsn wal.LSN) helios.Token {
		return helios.Token{SystemID: 7, Timeline: timeline, LSN: lsn}
	}
	for name, tt := range map[string]struct {
		tokens []helios.Token
		want   helios.Token
	}{
		"nothing":                                {nil, helios.Token{}},
		"a token of another cluster is replaced": {[]helios.Token{{SystemID: 8, Timeline: 9, LSN: 9}, at(1, 5)}, at(1, 5)},
		"a zero token is ignored":                {[]helios.Token{at(1, 5), {}}, at(1, 5)},
		"the highest position counts":            {[]helios.Token{at(1, 5), at(1, 9), at(1, 7)}, at(1, 9)},
		"the newer timeline counts":              {[]helios.Token{at(1, 9), at(2, 5)}, at(2, 5)},
		"an older timeline is ignored":           {[]helios.Token{at(2, 5), at(1, 9)}, at(2, 5)},
	} {
		s := helios.NewSession()
		for _, token := range tt.tokens {
			s.Advance(token)
		}
		if got := s.Token(); got != tt.want {
			t.Errorf("%s: %v, want %v", name, got, tt.want)
		}
	}
}

func TestReadWaitsForTheTimelineOfItsToken(t *testing.T) {
	play(t, 3, rare, func(s *stage) {
		s.node(s.Context(), s.db)
		switched := s.Promote(s.Node(2)) // the driver has not noticed; n1 still answers
		session := helios.NewSession()
		session.Advance(helios.Token{SystemID: s.SystemID, Timeline: 2, LSN: switched})
		if got := s.node(helios.Primary(helios.WithSession(s.Context(), session)), s.db); got == "n1" {
			s.Error("a read of a session that has seen timeline 2 went to the primary of timeline 1")
		}
		if got := s.node(helios.WithSession(s.Context(), session), s.db); got == "n1" {
			s.Error("a read of a session that has seen timeline 2 went to the primary of timeline 1")
		}
	})
}

// The consistency level applies to reads only. No write may go to a primary that was replaced.
func TestWriteWaitsForTheTimelineOfItsTokenAtAnyConsistency(t *testing.T) {
	play(t, 3, rare, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		switched := s.Promote(s.Node(2)) // the driver has not noticed; n1 still takes writes
		session := helios.NewSession()
		session.Advance(helios.Token{SystemID: s.SystemID, Timeline: 2, LSN: switched})
		s.exec(helios.WithConsistency(helios.WithSession(s.Context(), session), helios.Eventual), s.db, insert)
		s.wantExecuted(insert, "n1", "n2")
	})
}

func TestTokenTextRoundTrip(t *testing.T) {
	for text, token := range map[string]helios.Token{
		"":                                    {},
		"7412983712346789012.2.16-B374D848":   {SystemID: 7412983712346789012, Timeline: 2, LSN: 0x16B374D848},
		"1.1.0-1":                             {SystemID: 1, Timeline: 1, LSN: 1},
		"18446744073709551615.4294967295.0-0": {SystemID: 1<<64 - 1, Timeline: 1<<32 - 1, LSN: 0},
	} {
		got, err := helios.ParseToken(text)
		if err != nil || got != token {
			t.Errorf("ParseToken(%q) = %v, %v, want %v", text, got, err, token)
		}
		if got := token.String(); got != text {
			t.Errorf("String() = %q, want %q", got, text)
		}
		if token.IsZero() != (text == "") {
			t.Errorf("%q: IsZero() = %v", text, token.IsZero())
		}
		var back helios.Token
		if b, err := token.MarshalText(); err != nil || back.UnmarshalText(b) != nil || back != token {
			t.Errorf("%q: UnmarshalText(MarshalText()) gives %v", text, back)
		}
	}
	for _, text := range []string{
		" ", "1", "1.1", "1.1.0/1.1", "x.1.0-1", "1.x.0-1", "1.0.0-1", "1.1.0", "1.1.x-1", "-1.1.0-1", "1.4294967296.0-1", "18446744073709551616.1.0-1", "1.1.0-1\n",
	} {
		if got, err := helios.ParseToken(text); err == nil {
			t.Errorf("ParseToken(%q) = %v, want an error", text, got)
		}
	}
}

func FuzzParseToken(f *testing.F) {
	for _, text := range []string{"", "1.1.0-1", "7412983712346789012.2.16-B374D848", "1.1.0/1", "a.b.c"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		token, err := helios.ParseToken(text)
		if err != nil {
			return
		}
		again, err := helios.ParseToken(token.String())
		if err != nil || again != token {
			t.Errorf("ParseToken(%q) = %v, and ParseToken of its String() = %v, %v", text, token, again, err)
		}
	})
}

func TestReadOnlyTransactionSeesTheSessionsWrites(t *testing.T) {
	play(t, 3, rare, func(s *stage) {
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, insert)
		wrote := s.cluster.Token().LSN
		for range 10 {
			tx, err := s.db.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true})
			if err != nil {
				s.Fatal(err)
			}
			if got := wal.LSN(one[int64](s, s.Context(), tx, visible)); got < wrote {
				s.Errorf("the transaction saw the WAL up to %v, want at least %v", got, wrote)
			}
			if got := s.node(s.Context(), tx); got != "n3" {
				s.Errorf("the transaction runs on %s, want n3", got)
			}
			if err := tx.Commit(); err != nil {
				s.Error(err)
			}
		}
	})
}

func TestSerializableReadOnlyTransactionRunsOnThePrimary(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		tx, err := s.db.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelSerializable})
		if err != nil {
			s.Fatal(err)
		}
		if got := s.node(s.Context(), tx); got != "n1" {
			s.Errorf("the transaction runs on %s, want n1", got)
		}
		if err := tx.Commit(); err != nil {
			s.Error(err)
		}
	})
}

func TestReadSeesAnAsynchronousCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &stage{T: t, Cluster: pgfake.NewCluster(2)}
		s.Latency, s.SyncCommit = trip, "off"
		defer s.Cluster.Close()
		s.AnswerProbes()
		s.answerReads()
		s.open(rare)
		defer s.close()
		s.exec(s.Context(), s.db, insert)
		if got := s.node(s.Context(), s.db); got != "n1" {
			s.Errorf("the read of a commit that is not flushed went to %s, want n1", got)
		}
		s.Node(1).Flush()
		time.Sleep(2 * longestRest)
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("after the flush the read went to %s, want n2", got)
		}
	})
}

func TestReadSeesACommitThatSetLocalMadeAsynchronous(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		tx, err := s.db.Begin()
		if err != nil {
			s.Fatal(err)
		}
		s.exec(s.Context(), tx, "SET LOCAL synchronous_commit = off")
		s.exec(s.Context(), tx, insert)
		if err := tx.Commit(); err != nil {
			s.Fatal(err)
		}
		if got := s.node(s.Context(), s.db); got != "n1" {
			s.Errorf("the read of a commit that is not flushed went to %s, want n1", got)
		}
	})
}

func TestExplainReturnsTheNodeAndTheReason(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		for text, want := range map[string]helios.Route{
			where:             {Class: "read", Node: "n2:5432", Role: "replica"},
			insert:            {Class: "write", Node: "n1:5432", Role: "primary"},
			"SET a.b = 1":     {Class: "session", Node: "n1:5432", Role: "primary", Pins: true},
			"CREATE TABLE t;": {Class: "utility", Node: "n1:5432", Role: "primary"},
		} {
			got, err := s.cluster.Explain(s.Context(), text)
			if err != nil {
				s.Errorf("Explain(%q) = %v", text, err)
			}
			if got.Class != want.Class || got.Node != want.Node || got.Role != want.Role || got.Pins != want.Pins || got.Reason == "" {
				s.Errorf("Explain(%q) = %+v, want %+v", text, got, want)
			}
		}
		if trips := s.trips(); trips != 0 {
			s.Errorf("%d round trips for Explain, want none", trips)
		}
		_, err := s.cluster.Explain(helios.Node(s.Context(), "n7"), where)
		if route, ok := errors.AsType[*helios.RouteError](err); !ok || route.Sent {
			s.Errorf("Explain with a hint for an unknown node = %v, want a *RouteError with Sent=false", err)
		}
	})
}

func TestRestartedReplicaMustProveItsPositionAgain(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		before := s.Node(2).Position().LSN
		s.exec(s.Context(), s.db, insert)
		for range 2 {
			if got := s.node(s.Context(), s.db); got != "n2" {
				s.Errorf("the read went to %s, want n2", got)
			}
		}
		s.Node(2).Kill()
		s.Node(2).Replay(before) // replay begins at the last restart point
		s.Node(2).Start()
		for range 3 {
			if got := s.node(s.Context(), s.db); got != "n1" {
				s.Errorf("the read went to %s, want n1: n2 has not replayed the write again", got)
			}
		}
	})
}

func TestReplicaIsNotReadIfTheQueryForItsPositionFails(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.Node(2).StopReplay()
		s.exec(s.Context(), s.db, insert)
		wrote := s.cluster.Token().LSN
		s.Node(2).Inject("SELECT pg_catalog.pg_is_in_recovery(), CASE WHEN pg_catalog.pg_is_in_recovery()*", 0, pgfake.Fail("57014", "canceling statement"))
		for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead} {
			tx, err := s.db.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true, Isolation: level})
			if err != nil {
				s.Fatal(err)
			}
			if got := wal.LSN(one[int64](s, s.Context(), tx, visible)); got < wrote {
				s.Errorf("%v: the transaction saw the WAL up to %v, want at least %v", level, got, wrote)
			}
			if err := tx.Commit(); err != nil {
				s.Error(err)
			}
			time.Sleep(time.Second)
		}
		if got := wal.LSN(one[int64](s, s.Context(), s.db, visible)); got < wrote {
			s.Errorf("the read saw the WAL up to %v, want at least %v", got, wrote)
		}
	})
}

func TestTransactionBelongsToTheSessionOfBeginTx(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.Node(2).StopReplay()
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		tx, err := s.db.BeginTx(ctx, nil)
		if err != nil {
			s.Fatal(err)
		}
		if _, err := tx.Exec(insert); err != nil {
			s.Fatal(err)
		}
		if err := tx.Commit(); err != nil {
			s.Fatal(err)
		}
		if got := s.node(ctx, s.db); got != "n1" {
			s.Errorf("the session's read after its transaction went to %s, want n1", got)
		}
		tx, err = s.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
		if err != nil {
			s.Fatal(err)
		}
		if got := s.node(context.Background(), tx); got != "n1" {
			s.Errorf("a read-only transaction of the session runs on %s, want n1", got)
		}
		if err := tx.Commit(); err != nil {
			s.Error(err)
		}
	})
}

func TestHintsOfBeginTxApplyToTheTransaction(t *testing.T) {
	play(t, 3, rare, func(s *stage) {
		for name, tt := range map[string]struct {
			ctx  context.Context
			want string
		}{
			"Primary": {helios.Primary(s.Context()), "n1"},
			"Node n2": {helios.Node(s.Context(), "n2"), "n2"},
			"Node n3": {helios.Node(s.Context(), "n3"), "n3"},
			"Strong":  {helios.WithConsistency(s.Context(), helios.Strong), "n1"},
		} {
			tx, err := s.db.BeginTx(tt.ctx, &sql.TxOptions{ReadOnly: true})
			if err != nil {
				s.Fatal(err)
			}
			if got := s.node(context.Background(), tx); got != tt.want {
				s.Errorf("%s: the transaction runs on %s, want %s", name, got, tt.want)
			}
			if err := tx.Rollback(); err != nil {
				s.Error(err)
			}
		}
	})
}

// A standby may be started while commits wait for synchronous standbys. The standby treats the
// transactions of these commits as running until it has replayed the end of a later transaction.
func TestReplicaIsNotReadBeforeItHasReplayedTheEndOfATransaction(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		s.HandleFunc(func(n *pgfake.Node, sql string) (pgfake.Reply, bool) {
			if n.IsPrimary() || !strings.HasPrefix(sql, "SELECT pg_catalog.pg_is_in_recovery(), CASE WHEN pg_catalog.pg_is_in_recovery()") {
				return pgfake.Reply{}, false
			}
			return pgfake.Row(true, n.Position().LSN, nil, "read committed"), true
		})
		s.exec(s.Context(), s.db, insert)
		for range 3 {
			if got := s.node(s.Context(), s.db); got != "n1" {
				s.Errorf("the read went to %s, want n1: n2 has not replayed the end of any transaction", got)
			}
		}
	})
}
