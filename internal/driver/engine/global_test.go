package engine_test

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

const global = "consistency=global&" + stage.Rare

// quick is a round trip that is much shorter than catch_up.
const quick = 200 * time.Microsecond

// playGlobal is like stage.Play with two nodes that are close, and connections that are open.
func playGlobal(t *testing.T, params string, f func(s *stage.Stage)) {
	t.Helper()
	stage.Play(t, 2, params, func(s *stage.Stage) {
		s.SetLatency(quick)
		s.Warm(stage.Insert)
		s.Pass(time.Second)
		f(s)
	})
}

// wantFresh commits as another program, and checks the next read.
func wantFresh(ctx context.Context, s *stage.Stage, q stage.Queryer, node string, args ...any) {
	s.Helper()
	s.CommitElsewhere()
	want := s.Node(1).Position().LSN
	s.ResetLog()
	if got := stage.One[int64](s, ctx, q, stage.Visible, args...); got < int64(want) {
		s.Errorf("the read saw %#x, want %v; log:\n%s", got, want, s.Told())
	}
	if nodes := s.Executed(stage.Visible); nodes[len(nodes)-1] != node {
		s.Errorf("the read ran on %v, want %s", nodes, node)
	}
}

func TestGlobalReadsSeeCommitsOfOtherPrograms(t *testing.T) {
	for name, read := range stage.SessionReads {
		for _, lag := range []time.Duration{0, 5 * time.Millisecond, time.Hour} {
			t.Run(name+"/"+lag.String(), func(t *testing.T) {
				playGlobal(t, global, func(s *stage.Stage) {
					s.Node(2).FollowAfter(lag)
					for _, ctx := range []context.Context{s.Context(), s.NewSession(), s.Context()} {
						s.CommitElsewhere()
						if want, got := s.Node(1).Position().LSN, read(ctx, s); got < want {
							s.Errorf("the read saw %v, want %v; log:\n%s", got, want, s.Told())
						}
					}
				})
			})
		}
	}
}

func TestTheLevelGlobalCanBeSetForAContextOrAStatement(t *testing.T) {
	for _, params := range []string{"lsn=eager", "lsn=lazy", "lsn=off&consistency=eventual"} {
		t.Run(params, func(t *testing.T) {
			playGlobal(t, stage.Rare+"&catch_up=10ms&"+params, func(s *stage.Stage) {
				s.Node(2).FollowAfter(5 * time.Millisecond)
				wantFresh(helios.WithConsistency(s.Context(), helios.Global), s, s.DB, "n2")
				wantFresh(s.Context(), s, s.DB, "n2", helios.AtLevel(helios.Global))
				wantFresh(helios.Replica(s.Context()), s, s.DB, "n2", helios.AtLevel(helios.Global))
			})
		})
	}
}

func TestCatchUpLimitsTheWaitOfGlobalReads(t *testing.T) {
	for params, tt := range map[string]struct {
		lag  time.Duration
		node string
	}{
		"":               {2 * time.Millisecond, "n1"},
		"&catch_up=10ms": {8 * time.Millisecond, "n2"},
		"&catch_up=11ms": {12 * time.Millisecond, "n1"},
		"&catch_up=0":    {2 * time.Millisecond, "n1"},
		"&catch_up=0s":   {0, "n2"},
		"&catch_up=50ms": {40 * time.Millisecond, "n2"},

		"&replica_fallback=error": {time.Second, "n2"},
	} {
		t.Run(params, func(t *testing.T) {
			playGlobal(t, global+params, func(s *stage.Stage) {
				s.Node(2).FollowAfter(tt.lag)
				wantFresh(s.Context(), s, s.DB, tt.node)
			})
		})
	}
}

func TestAGlobalReadDoesNotWaitIfNothingWasWritten(t *testing.T) {
	stage.Play(t, 2, global, func(s *stage.Stage) {
		s.Warm()
		s.ReadNode(s.Context(), s.DB)
		s.Within(stage.Trip, "a read beside its query", func() {
			if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
				s.Errorf("the read ran on %s", got)
			}
		})
		s.Costs(1, "a read for the primary", func() { s.ReadNode(helios.Primary(s.Context()), s.DB) })
	})
	stage.Play(t, 1, global, func(s *stage.Stage) {
		s.Warm()
		s.Costs(1, "a read without replicas", func() { s.ReadNode(s.Context(), s.DB) })
	})
}

func TestAReplicaThatIsFarBehindCostsGlobalReadsNoWait(t *testing.T) {
	for name, pause := range map[string]time.Duration{"steady commits": time.Millisecond, "rare commits": 2 * time.Second} {
		t.Run(name, func(t *testing.T) {
			if pause > time.Second {
				tier.Nightly(t)
			}
			playGlobal(t, global+"&catch_up=10ms", func(s *stage.Stage) {
				s.Node(2).FollowAfter(50 * time.Millisecond)
				read := func() time.Duration {
					s.Pass(pause)
					begun := time.Now()
					wantFresh(s.Context(), s, s.DB, "n1")
					return time.Since(begun)
				}
				for range 150 { // three measurements
					read()
				}
				single := 0
				for range 100 {
					switch took := read(); {
					case took == quick:
						single++
					case took > 3*quick:
						s.Fatalf("a read took %v, want at most a query, a proof and the read; log:\n%s", took, s.Told())
					}
				}
				if pause < 50*time.Millisecond && single < 90 {
					s.Errorf("%d of 100 reads took one round trip, want at least 90", single)
				}
				s.Pass(100 * time.Millisecond)
				if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
					s.Errorf("after the replica has caught up, the read ran on %s", got)
				}
				s.Node(2).FollowAfter(3 * time.Millisecond)
				for range 20 {
					s.CommitElsewhere()
					s.ReadNode(s.Context(), s.DB)
					s.Pass(pause)
				}
				wantFresh(s.Context(), s, s.DB, "n2")
			})
		})
	}
}

func TestGlobalReadsShareAQueryButNoOlderOne(t *testing.T) {
	stage.Play(t, 2, global+"&catch_up=1s", func(s *stage.Stage) {
		s.Warm()
		s.Node(2).FollowAfter(5 * stage.Trip)
		s.ResetLog()
		var readers sync.WaitGroup
		readers.Go(func() { s.ReadNode(s.Context(), s.DB) })
		s.Pass(stage.Trip * 3 / 4) // the primary has answered, but the answer has not arrived
		s.CommitElsewhere()
		want := s.Node(1).Position().LSN
		for range 10 {
			readers.Go(func() {
				if got := s.Seen(s.Context(), s.DB); got < want {
					s.Errorf("a read saw %v, want %v", got, want)
				}
			})
		}
		readers.Wait()
		if got := s.PositionQueries(); got < 2 || got > 8 {
			s.Errorf("%d queries for 11 reads, want 2 to 8; log:\n%s", got, s.Told())
		}
	})
}

func TestAGlobalReadDoesNotWaitForAnEarlierQuery(t *testing.T) {
	stage.Play(t, 2, global, func(s *stage.Stage) {
		s.Warm()
		overlapping := func(later func()) {
			defer stage.Later(0, func() { s.ReadNode(s.Context(), s.DB) })()
			s.Pass(stage.Trip / 4)
			later()
		}
		for range 4 { // makes the connections
			overlapping(func() { s.ReadNode(s.Context(), s.DB) })
		}
		overlapping(func() {
			begun := time.Now()
			if node, took := s.ReadNode(s.Context(), s.DB), time.Since(begun); node != "n2" || took > stage.Trip {
				s.Errorf("the read ran on %s, and took %v", node, took)
			}
		})
	})
}

func TestOnlyAnExpensiveGlobalReadWaitsForAReplicaByDefault(t *testing.T) {
	playGlobal(t, global, func(s *stage.Stage) {
		s.Node(2).FollowAfter(5 * time.Millisecond)
		for range 20 {
			wantFresh(s.Context(), s, s.DB, "n1")
		}
		s.CommitElsewhere()
		s.ResetLog()
		begun := time.Now()
		if s.Seen(s.Context(), s.DB); time.Since(begun) != quick || s.PositionQueries() != 0 {
			s.Errorf("a cheap read took %v; log:\n%s", time.Since(begun), s.Told())
		}
		for _, n := range s.Nodes() {
			n.Inject(stage.Visible, 0, pgfake.Fault{Delay: 3 * time.Millisecond})
		}
		for range 20 {
			s.CommitElsewhere()
			s.Seen(s.Context(), s.DB)
		}
		wantFresh(s.Context(), s, s.DB, "n2")
	})
}

func TestGlobalReadsSeeCommitsThatAreNotFlushed(t *testing.T) {
	elsewhere := func(s *stage.Stage) { s.Node(1).SetInsertLSN(s.Node(1).Position().LSN + 0x100) }
	own := func(s *stage.Stage) {
		tx, err := s.DB.BeginTx(s.NewSession(), nil)
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, "SET LOCAL synchronous_commit = off")
		s.Exec(s.Context(), tx, stage.Insert)
		s.WantError("Commit", tx.Commit(), nil)
	}
	for name, tt := range map[string]struct {
		params  string
		prepare func(*stage.Stage)
		commit  func(*stage.Stage)
	}{
		"the default of the server":      {"", func(s *stage.Stage) { s.SyncCommit = "off" }, elsewhere},
		"the default of another role":    {"", func(s *stage.Stage) { s.RoleSetsSyncCommit = true }, elsewhere},
		"a default that the DSN hides":   {"&synchronous_commit=on", func(*stage.Stage) {}, elsewhere},
		"a commit of another session":    {"", func(*stage.Stage) {}, own},
		"likewise, with lsn=lazy":        {"&lsn=lazy", func(*stage.Stage) {}, own},
		"likewise, without any position": {"&lsn=off", func(*stage.Stage) {}, own},
	} {
		t.Run(name, func(t *testing.T) {
			stage.PlayPrepared(t, "15.18", 2, global+tt.params, tt.prepare, func(s *stage.Stage) {
				s.SetLatency(quick)
				s.ReadNode(s.Context(), s.DB)
				tt.commit(s)
				for i := range 3 { // the flush position stays before the commit
					if got := s.ReadNode(s.NewSession(), s.DB); got != "n1" {
						s.Errorf("read %d ran on %s, which lacks the commit", i, got)
					}
					s.Pass(2 * time.Second)
				}
				s.Node(1).Flush()
				if got := s.ReadNode(s.NewSession(), s.DB); got != "n2" {
					s.Errorf("after the flush, the read ran on %s", got)
				}
			})
		})
	}
}

func TestGlobalReadsWaitForAPrimary(t *testing.T) {
	stage.Play(t, 3, "consistency=global&failover_wait=2s", func(s *stage.Stage) {
		s.Warm()
		s.Node(3).StopReplay()
		s.Node(1).Kill()
		var node string
		s.WantError("a read without a primary", s.DB.QueryRowContext(s.Context(), stage.Where).Scan(&node), helios.ErrNoPrimary)
		defer stage.Later(time.Second, func() {
			s.Promote(s.Node(2))
			s.Node(2).SetInsertLSN(s.Node(2).Position().LSN + 0x100)
			s.Node(2).Flush()
		})()
		if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
			s.Errorf("the read ran on %s, want the new primary", got)
		}
	})
}

// The probes are rare, so only the statements can notice that n1 has been restarted as a standby.
func TestNoReadTakesAStandbyForThePrimary(t *testing.T) {
	for _, version := range []string{"13.16", "15.18"} {
		for _, level := range []string{"global", "strong", "global&max_lag=1ns"} {
			t.Run(version+"/"+level, func(t *testing.T) {
				stage.PlayOn(t, version, 2, stage.Rare+"&consistency="+level, func(s *stage.Stage) {
					s.Warm()
					s.Promote(s.Node(2))
					s.Node(1).Follow(s.Node(2))
					s.Node(1).StopReplay()
					s.Node(2).SetInsertLSN(s.Node(2).Position().LSN + 0x100)
					s.Node(2).Flush()
					s.Pass(stage.Trip)
					if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
						s.Errorf("the read ran on %s; log:\n%s", got, s.Told())
					}
				})
			})
		}
	}
}

func TestTheAnswerOfAReplacedPrimaryProvesNothing(t *testing.T) {
	stage.Play(t, 3, "consistency=global&probe_interval=50ms", func(s *stage.Stage) {
		s.Warm()
		s.Node(3).StopReplay()
		s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()*", 1, pgfake.Fault{Delay: 500 * time.Millisecond})
		s.Promote(s.Node(2))
		s.Node(2).SetInsertLSN(s.Node(2).Position().LSN + 0x100)
		s.Node(2).Flush()
		if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
			s.Errorf("the read ran on %s; log:\n%s", got, s.Told())
		}
		s.Pass(time.Second) // the delayed session ends
	})
}

func TestGlobalNeedsThePrimaryInTheDSN(t *testing.T) {
	if _, err := helios.ParseDSN("host=h1 consistency=global target_session_attrs=standby"); err == nil || !strings.Contains(err.Error(), "global asks the primary") {
		t.Errorf("ParseDSN = %v", err)
	}
	stage.Play(t, 2, "target_session_attrs=standby", func(s *stage.Stage) {
		_, err := s.DB.ExecContext(s.Context(), stage.Where, helios.AtLevel(helios.Global))
		if err == nil || !strings.Contains(err.Error(), "must ask the primary") {
			s.Errorf("a global read = %v", err)
		}
	})
}

func beginAt(s *stage.Stage, level sql.IsolationLevel) *sql.Tx {
	s.Helper()
	tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true, Isolation: level})
	must.OK(s.T, err)
	return tx
}

// On a replica, it would have to wait or to move whenever the replica falls behind.
func TestAGlobalTransactionWithReadCommittedRunsOnThePrimary(t *testing.T) {
	for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelReadCommitted} {
		playGlobal(t, global, func(s *stage.Stage) {
			tx := beginAt(s, level)
			s.Exec(s.Context(), tx, "SET LOCAL app.tenant = 'a'")
			wantFresh(s.Context(), s, tx, "n1")
			s.WantError("Commit", tx.Commit(), nil)
		})
	}
}

func TestATransactionThatBeginsAgainRepeatsItsSettingsWithTheirOwnArguments(t *testing.T) {
	playGlobal(t, global, func(s *stage.Stage) {
		tx := beginAt(s, sql.LevelRepeatableRead)
		defer tx.Rollback()
		tenant := "tenant-1"
		s.Exec(s.Context(), tx, "SELECT set_config('app.tenant', $1, true)", &tenant)
		tenant = "tenant-2"
		s.Node(2).StopReplay()
		wantFresh(s.Context(), s, tx, "n1")
		if got := stage.One[string](s, s.Context(), tx, "SELECT current_setting('app.tenant')"); got != "tenant-1" {
			s.Errorf("the setting is %q on the primary", got)
		}
	})
}

func TestATransactionWithOneSnapshotStaysOnItsReplica(t *testing.T) {
	for name, begin := range map[string]func(*stage.Stage) *sql.Tx{
		"named in BEGIN": func(s *stage.Stage) *sql.Tx { return beginAt(s, sql.LevelRepeatableRead) },
		"by a setting": func(s *stage.Stage) *sql.Tx {
			tx := beginAt(s, sql.LevelDefault)
			s.Exec(s.Context(), tx, "SET LOCAL transaction_isolation = 'repeatable read'")
			return tx
		},
	} {
		t.Run(name, func(t *testing.T) {
			playGlobal(t, global, func(s *stage.Stage) {
				tx := begin(s)
				defer tx.Rollback()
				first := s.ReadNode(s.Context(), tx)
				s.Node(2).StopReplay()
				s.CommitElsewhere()
				s.Exec(s.Context(), tx, "SELECT now()")
				if got := s.ReadNode(s.Context(), tx); got != first {
					s.Errorf("the transaction moved from %s to %s", first, got)
				}
			})
		})
	}
}

func TestTheSnapshotOfATransactionHasTheCommitsBeforeItsFirstRead(t *testing.T) {
	for lag, node := range map[time.Duration]string{5 * time.Millisecond: "n2", time.Hour: "n1"} {
		playGlobal(t, global, func(s *stage.Stage) {
			tx := beginAt(s, sql.LevelRepeatableRead)
			defer tx.Rollback()
			s.Exec(s.Context(), tx, "SET LOCAL app.tenant = 'a'")
			s.Exec(s.Context(), tx, "SAVEPOINT a")
			s.Node(2).FollowAfter(lag)
			wantFresh(s.Context(), s, tx, node)
		})
	}
}

func TestAGlobalReadFailsInATransactionThatIsBoundToAReplicaThatIsBehind(t *testing.T) {
	playGlobal(t, stage.Rare+"&failover_wait=1s", func(s *stage.Stage) {
		tx := beginAt(s, sql.LevelDefault)
		defer tx.Rollback()
		s.Exec(s.Context(), tx, "SELECT now()")
		s.Node(2).FollowAfter(100 * time.Millisecond)
		wantFresh(s.Context(), s, tx, "n2", helios.AtLevel(helios.Global))
		s.Node(2).StopReplay()
		s.CommitElsewhere()
		_, err := tx.ExecContext(s.Context(), stage.Where, helios.AtLevel(helios.Global))
		s.WantError("a global read", err, helios.ErrNoReplica)
	})
}

// Such a statement takes the snapshot of a transaction with repeatable read, and its arguments may read tables.
func TestASelectThatOnlySetsIsAGlobalRead(t *testing.T) {
	const text = "SELECT set_config('app.user', 'b', true)"
	for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelRepeatableRead} {
		playGlobal(t, global, func(s *stage.Stage) {
			tx := beginAt(s, level)
			defer tx.Rollback()
			s.Exec(s.Context(), tx, "SET LOCAL app.tenant = 'a'")
			s.Node(2).StopReplay()
			s.CommitElsewhere()
			s.Exec(s.Context(), tx, text)
			s.WantExecuted(text, "n1")
		})
	}
}

// The end of the statement has not arrived, so the connection does not know yet that it is in a transaction.
func TestAGlobalReadFollowsAnInterruptedFirstStatementOfItsTransaction(t *testing.T) {
	const text = "SELECT line FROM long"
	playGlobal(t, global, func(s *stage.Stage) {
		s.Handle(text, pgfake.Reply{Columns: []pgfake.Column{{Name: "line", OID: pgtype.TextOID}}, Rows: slices.Repeat([][]any{{strings.Repeat("x", 1000)}}, 1000)})
		s.Exec(s.Context(), s.DB, text)
		tx := beginAt(s, sql.LevelDefault)
		defer tx.Rollback()
		ctx, cancel := context.WithCancel(s.Context())
		defer cancel()
		rows, err := tx.QueryContext(ctx, text)
		must.OK(s.T, err)
		defer rows.Close()
		cancel()
		s.Pass(time.Millisecond) // database/sql closes the rows
		s.Node(2).StopReplay()
		wantFresh(s.Context(), s, tx, "n1")
	})
}

func TestATransactionOnAReplacedPrimaryMakesNoGlobalRead(t *testing.T) {
	stage.Play(t, 2, "consistency=global&probe_interval=50ms", func(s *stage.Stage) {
		tx, err := s.DB.BeginTx(helios.Primary(s.Context()), &sql.TxOptions{ReadOnly: true})
		must.OK(s.T, err)
		defer tx.Rollback()
		s.ReadNode(s.Context(), tx)
		s.Promote(s.Node(2))
		s.Pass(time.Second)
		var node string
		if err := tx.QueryRowContext(s.Context(), stage.Where).Scan(&node); err == nil && node == "n1" {
			s.Errorf("the read ran on the old primary; log:\n%s", s.Told())
		}
	})
}

// With replica_fallback=error the read cannot use the primary, so it waits for the flush.
func TestGlobalReadsWithoutAFallbackSeeUnflushedCommitsOfAnotherHandle(t *testing.T) {
	playGlobal(t, stage.Rare, func(s *stage.Stage) {
		writer := s.DB
		defer writer.Close()
		s.OpenDB(global + "&replica_fallback=error")
		s.ReadNode(s.Context(), s.DB)
		tx, err := writer.BeginTx(s.Context(), nil)
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, "SET LOCAL synchronous_commit = off")
		s.Exec(s.Context(), tx, stage.Insert)
		s.WantError("Commit", tx.Commit(), nil)
		flushed := s.Node(1).Position().LSN
		defer stage.Later(time.Second, s.Node(1).Flush)()
		if got := s.Seen(s.Context(), s.DB); got <= flushed {
			s.Errorf("the read saw %v, want the commit after %v", got, flushed)
		}
	})
}

func TestASlowPositionQueryOfOneSessionHoldsUpNoOtherRead(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&lsn=lazy&catch_up=500ms", func(s *stage.Stage) {
		s.SetLatency(time.Microsecond)
		s.Warm(stage.Insert)
		slow, other := s.NewSession(), s.NewSession()
		s.Exec(slow, s.DB, stage.Insert)
		s.Exec(other, s.DB, stage.Insert)
		s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()*", 1, pgfake.Fault{Delay: 900 * time.Millisecond})
		var reads sync.WaitGroup
		defer reads.Wait()
		reads.Go(func() { s.ReadNode(slow, s.DB) })
		s.Pass(20 * time.Millisecond)
		begun := time.Now()
		s.ReadNode(helios.WithConsistency(s.NewSession(), helios.Global), s.DB)
		s.ReadNode(other, s.DB)
		if took := time.Since(begun); took > 100*time.Millisecond {
			s.Errorf("a global read and one of another session took %v; log:\n%s", took, s.Told())
		}
	})
}

func TestAReadWaitsForItsPositionBeyondTheProbeTimeout(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&lsn=lazy&catch_up=5s&probe_timeout=1s", func(s *stage.Stage) {
		s.Warm(stage.Insert)
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()*", 2, pgfake.Fault{Delay: 1500 * time.Millisecond})
		wantRead(s.Context(), s, s.DB, "after a slow position query, a read", "n2")
	})
}
