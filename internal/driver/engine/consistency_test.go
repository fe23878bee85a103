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
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// wantRead checks which node answers a read. what names the read in the failure.
func wantRead(ctx context.Context, s *stage.Stage, q stage.Queryer, what, node string) {
	s.Helper()
	if got := s.ReadNode(ctx, q); got != node {
		s.Errorf("%s went to %s, want %s", what, got, node)
	}
}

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
			stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
				for _, i := range tt.stale {
					s.Node(i).StopReplay()
				}
				s.Exec(s.Context(), s.DB, stage.Insert)
				for range 20 {
					if got := s.ReadNode(s.Context(), s.DB); !slices.Contains(tt.want, got) {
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
			if testing.Short() && params != "lsn=eager" && (how != "Exec" || !strings.HasPrefix(params, "lsn=")) {
				continue
			}
			t.Run(params+" "+how, func(t *testing.T) {
				stage.Play(t, 3, params, func(s *stage.Stage) {
					s.Node(2).FollowAfter(35 * time.Millisecond)
					s.Node(3).FollowAfter(90 * time.Millisecond)
					var clients sync.WaitGroup
					for range 6 {
						clients.Go(func() { writeAndRead(s, how) })
					}
					clients.Wait()
					if stats := s.Driver.Stats(); stats.Reads["n2:5432"]+stats.Reads["n3:5432"] == 0 {
						s.Error("no read went to a replica, want some")
					}
				})
			})
		}
	}
}

// writeAndRead writes in a session of its own, and checks that reads of the session see the writes.
// The writes use the *sql.DB ("Exec"), a *sql.Conn ("Conn") or a transaction ("Tx").
func writeAndRead(s *stage.Stage, how string) {
	ctx := helios.WithSession(s.Context(), helios.NewSession())
	conn := s.Session()
	defer conn.Close()
	for range tier.Size(6, 15) {
		before := s.Node(1).Position().LSN
		switch how {
		case "Exec":
			s.Exec(ctx, s.DB, stage.Insert)
		case "Conn":
			s.Exec(ctx, conn, stage.Insert)
		case "Tx":
			tx, err := s.DB.BeginTx(ctx, nil)
			if err != nil {
				s.Error(err)
				return
			}
			s.Exec(s.Context(), tx, stage.Insert)
			commit(s, tx)
		}
		for range 3 {
			if got := wal.LSN(stage.One[int64](s, ctx, s.DB, stage.Visible)); got <= before {
				s.Errorf("a read saw the WAL up to %v, want more than %v, because its session has written since", got, before)
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func TestReplicaThatCaughtUpIsReadAgain(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		wantRead(s.Context(), s, s.DB, "while n2 is behind, the read", "n1")
		s.Node(2).FollowImmediately()
		time.Sleep(2 * stage.LongestRest)
		wantRead(s.Context(), s, s.DB, "after n2 caught up, the read", "n2")
	})
}

// While n2 is behind, only n3 gets reads. n2 gets reads again when a probe shows that it has
// replayed the write.
func TestReadsAreBalancedAgainWhenAReplicaHasCaughtUp(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		for range 10 {
			wantRead(s.Context(), s, s.DB, "while n2 is behind, the read", "n3")
		}
		s.Node(2).FollowImmediately()
		time.Sleep(2 * time.Second) // wait for the next probe
		answers := map[string]int{}
		for range 100 {
			answers[s.ReadNode(s.Context(), s.DB)]++
		}
		if answers["n2"] < 20 || answers["n3"] < 20 {
			s.Errorf("reads went to %v, want at least 20 on each replica", answers)
		}
	})
}

func TestOnlyTheSessionThatWroteAvoidsAStaleReplica(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Node(2).StopReplay()
		alice, bob := helios.WithSession(s.Context(), helios.NewSession()), helios.WithSession(s.Context(), helios.NewSession())
		named, other := helios.WithSessionID(s.Context(), "user-42"), helios.WithSessionID(s.Context(), "user-43")
		s.Exec(alice, s.DB, stage.Insert)
		s.Exec(named, s.DB, stage.Insert)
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
			"a new session with the token":     {stage.WithTokenOf(s, alice), "n1"},
			"a new session without the token":  {helios.WithSession(s.Context(), helios.NewSession()), "n2"},
			"a new session below a named one":  {helios.WithSession(named, helios.NewSession()), "n2"},
		} {
			if got := s.ReadNode(tt.ctx, s.DB); got != tt.want {
				s.Errorf("%s: the read went to %s, want %s", name, got, tt.want)
			}
		}
	})
}

func TestConsistencyDecidesWhetherAStaleReplicaIsRead(t *testing.T) {
	stage.Play(t, 2, "probe_interval=100ms", func(s *stage.Stage) {
		time.Sleep(2 * time.Second)
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		nodes := func(when string, want map[helios.Consistency]string) {
			for level, node := range want {
				if got := s.ReadNode(helios.WithConsistency(s.Context(), level), s.DB); got != node {
					s.Errorf("%s: a read with consistency=%v goes to %s, want %s", when, level, got, node)
				}
				if got := stage.One[string](s, s.Context(), s.DB, stage.Where, helios.AtLevel(level)); got != node {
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
			stage.Play(t, 2, stage.Rare+"&consistency="+level, func(s *stage.Stage) {
				s.Node(2).StopReplay()
				s.Exec(s.Context(), s.DB, stage.Insert)
				if got := s.ReadNode(s.Context(), s.DB); got != want {
					s.Errorf("the read goes to %s, want %s", got, want)
				}
			})
		})
	}
}

func TestHintsChooseTheNode(t *testing.T) {
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		bg := s.Context()
		for name, tt := range map[string]struct {
			ctx  context.Context
			text string
			args []any
			want string
		}{
			"Primary":                               {helios.Primary(bg), stage.Where, nil, "n1"},
			"Replica":                               {helios.Replica(bg), stage.Where, nil, "n2 n3"},
			"Node":                                  {helios.Node(bg, "n3"), stage.Where, nil, "n3"},
			"Node with its port":                    {helios.Node(bg, "n3:5432"), stage.Where, nil, "n3"},
			"OnPrimary":                             {bg, stage.Where, []any{helios.OnPrimary}, "n1"},
			"OnNode":                                {bg, stage.Where, []any{helios.OnNode("n2")}, "n2"},
			"OnReplica overrides Primary":           {helios.Primary(bg), stage.Where, []any{helios.OnReplica}, "n2 n3"},
			"the inner context overrides the outer": {helios.Replica(helios.Primary(bg)), stage.Where, nil, "n2 n3"},
			"a leading comment":                     {bg, "/* helios:primary */ " + stage.Where, nil, "n1"},
			"a leading comment for replicas":        {bg, "/* helios:replica */ " + stage.Where, nil, "n2 n3"},
			"a comment at the end is ignored":       {bg, stage.Where + " /* helios:primary */", nil, "n2 n3"},
			"a context overrides the comment":       {helios.Replica(bg), "/* helios:primary */ " + stage.Where, nil, "n2 n3"},
			"no hint":                               {bg, stage.Where, nil, "n2 n3"},
		} {
			for range 5 {
				if got := stage.One[string](s, tt.ctx, s.DB, tt.text, tt.args...); !slices.Contains(strings.Fields(tt.want), got) {
					s.Errorf("%s: the read went to %s, want one of %s", name, got, tt.want)
				}
			}
		}
	})
}

func TestWriteWithAReplicaHintRunsOnThePrimary(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Exec(helios.Replica(s.Context()), s.DB, stage.Insert)
		s.WantExecuted(stage.Insert, "n1")
	})
}

func TestNodeHintExcludesOtherNodes(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		_, err := s.DB.ExecContext(helios.Node(s.Context(), "n2"), stage.Insert)
		s.WantCode("write on a replica", err, fault.CodeReadOnly)
		_, err = s.DB.ExecContext(helios.Node(s.Context(), "n9"), stage.Insert)
		if err == nil || !strings.Contains(err.Error(), "n9") || !helios.SafeToRetry(err) {
			s.Errorf("write on an unknown node = %v, want an error that names the node and is safe to retry", err)
		}
		s.WantExecuted(stage.Insert)
		s.Node(2).Kill()
		if err := s.DB.QueryRowContext(helios.Node(s.Context(), "n2"), stage.Where).Scan(new(string)); err == nil {
			s.Error("a read on a dead node succeeded")
		}
		s.WantExecuted(stage.Where)
	})
}

func TestReadWithoutFallbackFailsIfNoReplicaIsUp(t *testing.T) {
	stage.Play(t, 2, "replica_fallback=error", func(s *stage.Stage) {
		wantRead(s.Context(), s, s.DB, "the read", "n2")
		s.Node(2).Kill()
		time.Sleep(5 * time.Second)
		s.Within(0, "the read", func() {
			err := s.DB.QueryRow(stage.Where).Scan(new(string))
			s.WantError("read without a replica", err, helios.ErrNoReplica)
		})
		if got := s.ReadNode(helios.Primary(s.Context()), s.DB); got != "n1" {
			s.Errorf("a read with a hint for the primary went to %s, want n1", got)
		}
		s.Exec(s.Context(), s.DB, stage.Insert)
	})
}

func TestReadWithoutFallbackWaitsForAReplicaToCatchUp(t *testing.T) {
	stage.Play(t, 2, "replica_fallback=error", func(s *stage.Stage) {
		s.ReadNode(s.Context(), s.DB)
		s.Node(2).FollowAfter(3 * time.Second)
		s.Exec(s.Context(), s.DB, stage.Insert)
		begun := time.Now()
		wantRead(s.Context(), s, s.DB, "the read", "n2")
		if took := time.Since(begun); took < 2*time.Second || took > 4*time.Second {
			s.Errorf("the read took %v, want about 3s", took)
		}
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		begun = time.Now()
		err := s.DB.QueryRow(stage.Where).Scan(new(string))
		s.WantError("read while the replica does not replay", err, helios.ErrNoReplica)
		if took := time.Since(begun); took < 10*time.Second || took > 11*time.Second {
			s.Errorf("the read failed after %v, want failover_wait", took)
		}
	})
}

func TestWritesNeedMinReplicas(t *testing.T) {
	stage.Play(t, 3, "min_replicas=2&failover_wait=3s", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(3).Kill()
		time.Sleep(5 * time.Second)
		s.ResetLog()
		s.Within(3*time.Second, "the write", func() {
			_, err := s.DB.Exec(stage.Insert)
			s.WantError("write with one replica", err, helios.ErrNoReplica)
		})
		s.WantExecuted(stage.Insert)
		s.ReadNode(helios.Primary(s.Context()), s.DB)
		s.Node(3).Start()
		time.Sleep(2 * time.Second)
		s.Exec(s.Context(), s.DB, stage.Insert)
	})
}

func TestReplicaBeyondMaxLagIsNotRead(t *testing.T) {
	stage.Play(t, 3, "max_lag=500ms&consistency=eventual&probe_interval=100ms", func(s *stage.Stage) {
		time.Sleep(time.Second)
		s.Node(2).StopReplay()
		for range 20 {
			s.Exec(s.Context(), s.DB, stage.Insert)
			time.Sleep(100 * time.Millisecond)
		}
		for range 20 {
			if got := s.ReadNode(s.Context(), s.DB); got != "n3" {
				s.Fatalf("a read went to %s, whose lag exceeds max_lag; want n3", got)
			}
		}
		s.Node(2).FollowImmediately()
		time.Sleep(time.Second)
		seen := map[string]bool{}
		for range 40 {
			seen[s.ReadNode(s.Context(), s.DB)] = true
		}
		if !seen["n2"] {
			s.Error("no read went to n2 after it caught up")
		}
	})
}

func TestTargetSessionAttrsRestrictTheNodes(t *testing.T) {
	t.Run("primary", func(t *testing.T) {
		stage.Play(t, 2, stage.Rare+"&target_session_attrs=primary", func(s *stage.Stage) {
			wantRead(s.Context(), s, s.DB, "the read", "n1")
			if got := s.ReadNode(helios.Replica(s.Context()), s.DB); got != "n1" {
				s.Errorf("the read went to %s, want n1", got)
			}
		})
	})
	t.Run("standby", func(t *testing.T) {
		stage.Play(t, 2, stage.Rare+"&target_session_attrs=standby", func(s *stage.Stage) {
			wantRead(s.Context(), s, s.DB, "the read", "n2")
			if err := s.DB.PingContext(s.Context()); err != nil {
				s.Errorf("Ping() = %v", err)
			}
			ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
			defer cancel()
			_, err := s.DB.ExecContext(ctx, stage.Insert)
			s.WantCode("write", err, fault.CodeReadOnly)
			s.WantExecuted(stage.Insert)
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
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.Handle(read, pgfake.Row(int64(7)))
				s.Node(2).Inject(read, 0, refusalInRecovery(code))
				if got := stage.One[int](s, s.Context(), s.DB, read); got != 7 {
					s.Errorf("got %d, want 7", got)
				}
				s.WantExecuted(read, "n1")
				stage.One[int](s, s.Context(), s.DB, read)
				s.WantExecuted(read, "n1", "n1")
				if tried := len(s.Log()) - len(s.Executed(read)); slices.ContainsFunc(s.Node(2).Log()[1:], func(e pgfake.Entry) bool { return e.SQL == read }) {
					s.Errorf("the statement was sent to the replica again; %d other statements", tried)
				}
				if got := s.Driver.Stats().Learned; got != 1 {
					s.Errorf("Learned = %d, want 1", got)
				}
			})
		})
	}
}

func TestErrorOfReplicaAndPrimaryIsReturned(t *testing.T) {
	const read = "SELECT v FROM nothing"
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		for _, node := range s.Nodes() {
			node.Handle(read, pgfake.Row(int64(7)))
			node.Inject(read, 0, pgfake.Fail(fault.CodeUnsupported, "no such feature"))
		}
		err := s.DB.QueryRow(read).Scan(new(int))
		s.WantCode("QueryRow", err, fault.CodeUnsupported)
	})
}

func TestReadCancelledByReplayRunsOnAnotherNode(t *testing.T) {
	for _, code := range []string{fault.CodeSerialization, fault.CodeDeadlock} {
		for n := 2; n <= 3; n++ {
			t.Run(fmt.Sprintf("%s with %d nodes", code, n), func(t *testing.T) {
				stage.Play(t, n, stage.Rare, func(s *stage.Stage) {
					s.Node(2).Inject(stage.Where, 0, pgfake.Fail(code, "canceling statement due to conflict with recovery"))
					for range 10 {
						if got, want := s.ReadNode(s.Context(), s.DB), fmt.Sprintf("n%d", []int{0, 0, 1, 3}[n]); got != want {
							s.Errorf("the read went to %s, want %s", got, want)
						}
					}
					if s.Driver.Stats().Conflicts == 0 {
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
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.ReadNode(s.Context(), s.DB)
				s.ReadNode(helios.Primary(s.Context()), s.DB)
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.ResetLog()
				s.Node(2).Inject(stage.Where, 1, pgfake.Fault{AtBind: true, Err: &refusal})
				wantRead(s.Context(), s, s.DB, "the read", "n2")
				if got := s.Node(2).Counters().Parses; got == 0 {
					s.Error("the statement was not prepared again")
				}
				s.Node(1).Inject(stage.Insert, 1, pgfake.Fault{AtBind: true, Err: &refusal})
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.WantExecuted(stage.Insert, "n1")
				if got := s.Driver.Stats().Learned; got != 0 {
					s.Errorf("Learned = %d, want 0: the error does not mean that a replica refuses the statement", got)
				}
			})
			stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
				s.Node(1).Inject(stage.Insert, 0, pgfake.Fault{AtBind: true, Err: &refusal})
				_, err := s.DB.Exec(stage.Insert)
				s.WantCode("a plan that stays invalid", err, refusal.Code)
			})
			stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
				tx, err := s.DB.Begin()
				must.OK(s.T, err)
				s.Exec(s.Context(), tx, "UPDATE t SET v = 1")
				s.Node(1).Inject(stage.Insert, 1, pgfake.Fault{AtBind: true, Err: &refusal})
				_, err = tx.Exec(stage.Insert)
				s.WantCode("an invalid plan in a transaction", err, refusal.Code)
				if err := tx.Rollback(); err != nil {
					s.Error(err)
				}
				s.Exec(s.Context(), s.DB, stage.Insert)
			})
		})
	}
}

func TestReadOfATableThatAReplicaLacksRunsOnThePrimary(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		const read = "SELECT v FROM newborn"
		s.Handle(read, pgfake.Row(int64(7)))
		s.Node(2).StopReplay()
		s.Node(2).Inject(read, 0, pgfake.Fault{Err: &pgfake.Error{Code: "42P01", Message: "relation does not exist"}, AtParse: true})
		s.Exec(s.Context(), s.DB, "CREATE TABLE newborn (v int)")
		if got := stage.One[int](s, s.Context(), s.DB, read); got != 7 {
			s.Errorf("got %d, want 7", got)
		}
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
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		s.ReadNode(s.Context(), s.DB)
		switched := s.Promote(s.Node(2)) // the driver has not noticed; n1 still answers
		session := helios.NewSession()
		session.Advance(helios.Token{SystemID: s.SystemID, Timeline: 2, LSN: switched})
		if got := s.ReadNode(helios.Primary(helios.WithSession(s.Context(), session)), s.DB); got == "n1" {
			s.Error("a read of a session that has seen timeline 2 went to the primary of timeline 1")
		}
		if got := s.ReadNode(helios.WithSession(s.Context(), session), s.DB); got == "n1" {
			s.Error("a read of a session that has seen timeline 2 went to the primary of timeline 1")
		}
	})
}

// The consistency level applies to reads only. No write may go to a primary that was replaced.
func TestWriteWaitsForTheTimelineOfItsTokenAtAnyConsistency(t *testing.T) {
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		switched := s.Promote(s.Node(2)) // the driver has not noticed; n1 still takes writes
		session := helios.NewSession()
		session.Advance(helios.Token{SystemID: s.SystemID, Timeline: 2, LSN: switched})
		s.Exec(helios.WithConsistency(helios.WithSession(s.Context(), session), helios.Eventual), s.DB, stage.Insert)
		s.WantExecuted(stage.Insert, "n1", "n2")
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
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		wrote := s.Driver.Token().LSN
		for range 10 {
			tx := beginReadOnly(s, s.DB)
			if got := wal.LSN(stage.One[int64](s, s.Context(), tx, stage.Visible)); got < wrote {
				s.Errorf("the transaction saw the WAL up to %v, want at least %v", got, wrote)
			}
			if got := s.ReadNode(s.Context(), tx); got != "n3" {
				s.Errorf("the transaction runs on %s, want n3", got)
			}
			commit(s, tx)
		}
	})
}

func TestSerializableReadOnlyTransactionRunsOnThePrimary(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelSerializable})
		must.OK(s.T, err)
		if got := s.ReadNode(s.Context(), tx); got != "n1" {
			s.Errorf("the transaction runs on %s, want n1", got)
		}
		commit(s, tx)
	})
}

func TestReadSeesAnAsynchronousCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &stage.Stage{T: t, Cluster: pgfake.NewCluster(2)}
		s.Latency, s.SyncCommit = stage.Trip, "off"
		defer s.Cluster.Close()
		s.AnswerProbes()
		s.AnswerReads()
		s.OpenDB(stage.Rare)
		defer s.CloseDB()
		s.Exec(s.Context(), s.DB, stage.Insert)
		wantRead(s.Context(), s, s.DB, "the read of a commit that is not flushed", "n1")
		s.Node(1).Flush()
		time.Sleep(2 * stage.LongestRest)
		wantRead(s.Context(), s, s.DB, "after the flush the read", "n2")
	})
}

func TestReadSeesACommitThatSetLocalMadeAsynchronous(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, "SET LOCAL synchronous_commit = off")
		s.Exec(s.Context(), tx, stage.Insert)
		must.OK(s.T, tx.Commit())
		wantRead(s.Context(), s, s.DB, "the read of a commit that is not flushed", "n1")
	})
}

func TestExplainReturnsTheNodeAndTheReason(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		for text, want := range map[string]helios.Route{
			stage.Where:       {Class: "read", Node: "n2:5432", Role: "replica"},
			stage.Insert:      {Class: "write", Node: "n1:5432", Role: "primary"},
			"SET a.b = 1":     {Class: "session", Node: "n1:5432", Role: "primary", Pins: true},
			"CREATE TABLE t;": {Class: "utility", Node: "n1:5432", Role: "primary"},
		} {
			got, err := s.Driver.Explain(s.Context(), text)
			if err != nil {
				s.Errorf("Explain(%q) = %v", text, err)
			}
			if got.Class != want.Class || got.Node != want.Node || got.Role != want.Role || got.Pins != want.Pins || got.Reason == "" {
				s.Errorf("Explain(%q) = %+v, want %+v", text, got, want)
			}
		}
		if trips := s.Trips(); trips != 0 {
			s.Errorf("%d round trips for Explain, want none", trips)
		}
		_, err := s.Driver.Explain(helios.Node(s.Context(), "n7"), stage.Where)
		if route, ok := errors.AsType[*helios.RouteError](err); !ok || route.Sent {
			s.Errorf("Explain with a hint for an unknown node = %v, want a *RouteError with Sent=false", err)
		}
	})
}

func TestRestartedReplicaMustProveItsPositionAgain(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		before := s.Node(2).Position().LSN
		s.Exec(s.Context(), s.DB, stage.Insert)
		for range 2 {
			wantRead(s.Context(), s, s.DB, "the read", "n2")
		}
		s.Node(2).Kill()
		s.Node(2).Replay(before) // replay begins at the last restart point
		s.Node(2).Start()
		for range 3 {
			if got := s.ReadNode(s.Context(), s.DB); got != "n1" {
				s.Errorf("the read went to %s, want n1: n2 has not replayed the write again", got)
			}
		}
	})
}

func TestReplicaIsNotReadIfTheQueryForItsPositionFails(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		wrote := s.Driver.Token().LSN
		s.Node(2).Inject("SELECT pg_catalog.pg_is_in_recovery(), CASE WHEN pg_catalog.pg_is_in_recovery()*", 0, pgfake.Fail("57014", "canceling statement"))
		for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead} {
			tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true, Isolation: level})
			must.OK(s.T, err)
			if got := wal.LSN(stage.One[int64](s, s.Context(), tx, stage.Visible)); got < wrote {
				s.Errorf("%v: the transaction saw the WAL up to %v, want at least %v", level, got, wrote)
			}
			commit(s, tx)
			time.Sleep(time.Second)
		}
		if got := wal.LSN(stage.One[int64](s, s.Context(), s.DB, stage.Visible)); got < wrote {
			s.Errorf("the read saw the WAL up to %v, want at least %v", got, wrote)
		}
	})
}

func TestTransactionBelongsToTheSessionOfBeginTx(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Node(2).StopReplay()
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		tx, err := s.DB.BeginTx(ctx, nil)
		must.OK(s.T, err)
		if _, err := tx.Exec(stage.Insert); err != nil {
			s.Fatal(err)
		}
		must.OK(s.T, tx.Commit())
		wantRead(ctx, s, s.DB, "the session's read after its transaction", "n1")
		tx, err = s.DB.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
		must.OK(s.T, err)
		if got := s.ReadNode(context.Background(), tx); got != "n1" {
			s.Errorf("a read-only transaction of the session runs on %s, want n1", got)
		}
		commit(s, tx)
	})
}

func TestHintsOfBeginTxApplyToTheTransaction(t *testing.T) {
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		for name, tt := range map[string]struct {
			ctx  context.Context
			want string
		}{
			"Primary": {helios.Primary(s.Context()), "n1"},
			"Node n2": {helios.Node(s.Context(), "n2"), "n2"},
			"Node n3": {helios.Node(s.Context(), "n3"), "n3"},
			"Strong":  {helios.WithConsistency(s.Context(), helios.Strong), "n1"},
		} {
			tx, err := s.DB.BeginTx(tt.ctx, &sql.TxOptions{ReadOnly: true})
			must.OK(s.T, err)
			if got := s.ReadNode(context.Background(), tx); got != tt.want {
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
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.HandleFunc(func(n *pgfake.Node, sql string) (pgfake.Reply, bool) {
			if n.IsPrimary() || !strings.HasPrefix(sql, "SELECT pg_catalog.pg_is_in_recovery(), CASE WHEN pg_catalog.pg_is_in_recovery()") {
				return pgfake.Reply{}, false
			}
			return pgfake.Row(true, n.Position().LSN, nil, "read committed"), true
		})
		s.Exec(s.Context(), s.DB, stage.Insert)
		for range 3 {
			if got := s.ReadNode(s.Context(), s.DB); got != "n1" {
				s.Errorf("the read went to %s, want n1: n2 has not replayed the end of any transaction", got)
			}
		}
	})
}
