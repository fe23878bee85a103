package catalog_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// queries records the queries for objects of the catalog.
type queries struct {
	mu   sync.Mutex
	args []string
}

// watchQueries records the queries from now on, and gives them the fault f. They find no changes.
func watchQueries(s *stage.Stage, f pgfake.Fault) *queries {
	asked := new(queries)
	s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
		if !pgfake.IsCatalogQuery(q.SQL) || q.Describing {
			return pgfake.Reply{}, false
		}
		asked.mu.Lock()
		defer asked.mu.Unlock()
		if objects := string(q.Args[0].Data); objects != "" {
			asked.args = append(asked.args, "on "+q.Node.Name+": "+objects)
		}
		reply := pgfake.CatalogReply()
		reply.Fault = f
		return reply, true
	})
	return asked
}

// count returns the number of queries whose node, as in "on n1", or argument contains part.
func (q *queries) count(part string) (n int) {
	synctest.Wait()
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, arg := range q.args {
		if strings.Contains(arg, part) {
			n++
		}
	}
	return n
}

// repeat calls f with pauses for the time d, and returns the duration of the slowest call.
func repeat(d, pause time.Duration, f func()) (slowest time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(pause) {
		begun := time.Now()
		f()
		slowest = max(slowest, time.Since(begun))
	}
	return slowest
}

func inTx(s *stage.Stage, options *sql.TxOptions, f func(ctx context.Context, tx *sql.Tx)) {
	s.Helper()
	if err := helios.InTx(s.Context(), s.DB, options, func(ctx context.Context, tx *sql.Tx) error { f(ctx, tx); return nil }); err != nil {
		s.Fatal(err)
	}
}

func TestOnlyAReadThatMayUseAReplicaAsksTheCatalog(t *testing.T) {
	const hinted = "/* helios:primary */ " + stage.Where
	for name, use := range map[string]func(s *stage.Stage){
		"idle":              func(*stage.Stage) {},
		"single writes":     func(s *stage.Stage) { s.Exec(s.Context(), s.DB, stage.Insert) },
		"hint":              func(s *stage.Stage) { s.ReadNode(helios.Primary(s.Context()), s.DB) },
		"hint in a comment": func(s *stage.Stage) { s.Exec(s.Context(), s.DB, hinted) },
		"transaction that may write": func(s *stage.Stage) {
			inTx(s, nil, func(ctx context.Context, tx *sql.Tx) { s.ReadNode(ctx, tx); s.Exec(ctx, tx, stage.Insert) })
		},
	} {
		playTables(t, "", func(s *stage.Stage) {
			s.Handle(hinted, pgfake.Row("n1"))
			asked := watchQueries(s, pgfake.Fault{})
			if repeat(20*time.Second, 2*time.Second, func() { use(s) }); asked.count("") != 0 {
				s.Errorf("%s: %d queries to the catalog in 20 s, want none", name, asked.count(""))
			}
		})
	}
}

func TestOnlyNamesInUseAreChecked(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.Handle("SELECT i FROM *", pgfake.Row(1))
		for i := range 200 {
			s.Exec(s.Context(), s.DB, fmt.Sprint("SELECT i FROM other", i))
		}
		asked := watchQueries(s, pgfake.Fault{Delay: 2 * stage.Trip})
		s.ReadNode(s.Context(), s.DB)
		if slowest := repeat(10*time.Second, 2*stage.Trip, func() { wantRead(s, "in steady use", "n2") }); slowest > stage.Trip {
			s.Errorf("the slowest read took %v, want one round trip: checks begin before they are needed", slowest)
		}
		if all, others := asked.count(""), asked.count("other"); all < 10 || all > 16 || others != 0 {
			s.Errorf("%d queries in 10 s, %d of them about unused tables, want 10 to 16, and none", all, others)
		}
	})
}

// A program with little traffic needs each of its names only now and then.
func TestNamesInRegularUseShareTheirChecks(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.Handle("SELECT i FROM *", pgfake.Row(1))
		i := 0
		next := func() { i++; s.Exec(s.Context(), s.DB, fmt.Sprint("SELECT i FROM other", i%20)) }
		repeat(10*time.Second, 100*time.Millisecond, next)
		asked := watchQueries(s, pgfake.Fault{})
		if repeat(10*time.Second, 100*time.Millisecond, next); asked.count("") > 20 {
			s.Errorf("%d queries in 10 s, want at most 20", asked.count(""))
		}
	})
}

func TestObjectsAreNotReadAgainWhileNoTransactionEnds(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		var xmax atomic.Int32
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			return pgfake.Row("{public}", fmt.Sprintf("%d:%[1]d:", xmax.Load())), strings.HasPrefix(q.SQL, "SELECT pg_catalog.current_schemas(true)")
		})
		read := func() { wantRead(s, "before the change", "n2") }
		repeat(3*time.Second, 100*time.Millisecond, read)
		asked := watchQueries(s, pgfake.Fault{})
		if repeat(10*time.Second, 100*time.Millisecond, read); asked.count("") != 0 {
			s.Errorf("the objects were read %d times with the same snapshot, want never", asked.count(""))
		}
		s.AnswerObjects(map[string][7]string{"r 20001": {"public", "node", "rU"}})
		xmax.Add(1)
		s.Pass(time.Second)
		wantRead(s, "a second after the table has become unlogged", "n1")
	})
}

func TestAReplicaWithAllCommitsChecksKnownNames(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.Node(2).FollowImmediately()
		read := func() { s.CommitElsewhere(); wantRead(s, "before the change", "n2") }
		repeat(3*time.Second, 100*time.Millisecond, read)
		asked := watchQueries(s, pgfake.Fault{})
		if repeat(10*time.Second, 100*time.Millisecond, read); asked.count("on n1") != 0 || asked.count("on n2") < 10 {
			s.Errorf("the primary has got %d queries and the replica %d, want 0 and at least 10", asked.count("on n1"), asked.count("on n2"))
		}
		s.Node(2).StopReplay()
		s.CommitElsewhere()
		s.AnswerObjects(map[string][7]string{"r 20001": {"public", "node", "rU"}})
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			return pgfake.CatalogReply(), pgfake.IsCatalogQuery(q.SQL) && q.Node.Name == "n2"
		})
		s.Pass(time.Second)
		wantRead(s, "a second after a change that the replica lacks", "n1")
	})
}

func TestAWriteDoesNotWaitForTheCatalog(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.Handle("ALTER *", pgfake.Reply{})
		watchQueries(s, pgfake.Fault{Delay: 500 * time.Millisecond})
		for _, text := range []string{"UPDATE new_table SET i = 1", "UPDATE t SET i = f()", "ALTER TABLE t ADD j int", stage.Insert} {
			begun := time.Now()
			if s.Exec(s.Context(), s.DB, text); time.Since(begun) > 10*stage.Trip {
				s.Errorf("%s took %v", text, time.Since(begun))
			}
		}
	})
}

func TestAStreamOfDDLStallsNoOtherStatement(t *testing.T) {
	const check = 5 * time.Millisecond
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.SetLatency(200 * time.Microsecond)
		s.Handle("DO *", pgfake.Reply{})
		asked := watchQueries(s, pgfake.Fault{Delay: check})
		s.Warm(stage.Insert)
		const each = time.Second
		pause := tier.Size(4*time.Millisecond, time.Millisecond)
		defer stage.Later(0, func() {
			repeat(3*each, pause, func() { s.Exec(s.Context(), s.DB, "DO $$BEGIN INSERT INTO log VALUES (1); END$$") })
		})()
		for name, use := range map[string]func(){
			"write": func() { s.Exec(s.Context(), s.DB, stage.Insert) },
			"read":  func() { s.ReadNode(s.Context(), s.DB) },
			"read-only transaction": func() {
				inTx(s, &sql.TxOptions{ReadOnly: true}, func(ctx context.Context, tx *sql.Tx) { s.ReadNode(ctx, tx); s.ReadNode(ctx, tx) })
			},
		} {
			if slowest := repeat(each, pause, use); slowest > 8*check {
				s.Errorf("the slowest %s took %v, want at most %v", name, slowest, 8*check)
			}
		}
		if n := asked.count(""); n > 150 {
			s.Errorf("%d queries in %v, want at most 150", n, 3*each)
		}
	})
}

func TestWritesOfUnknownCodeCauseFewChecks(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.Node(2).FollowImmediately()
		asked := watchQueries(s, pgfake.Fault{})
		repeat(20*time.Second, stage.Trip, func() {
			s.Exec(s.Context(), s.DB, "UPDATE absent SET i = 1")
			s.ReadNode(s.Context(), s.DB)
		})
		if n := asked.count(""); n > 60 {
			s.Errorf("%d queries in 20 s, want at most 60", n)
		}
	})
}

func TestForgettingNamesStallsNoStatement(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.Handle("SELECT t.*", pgfake.Row(1))
		var many strings.Builder
		for i := range 9000 { // more names than the catalog keeps
			fmt.Fprintf(&many, "t.c%d, ", i)
		}
		s.Exec(s.Context(), s.DB, "SELECT "+many.String()+"1 FROM t")
		wantRoute := func(when, node string) {
			if route, err := s.Driver.Explain(s.Context(), "SELECT 1 FROM further"); err != nil || route.Node != node+":5432" {
				s.Errorf("%s, a read with a new name has the route %+v, %v, want %s", when, route, err, node)
			}
		}
		s.Node(2).FollowImmediately()
		wantRoute("while the catalog is full", "n1")
		watchQueries(s, pgfake.Fault{Delay: 4 * stage.Trip})
		s.ReadNode(s.Context(), s.DB)
		if slowest := repeat(125*time.Second, tier.Size(150*time.Millisecond, 30*time.Millisecond), func() { s.ReadNode(s.Context(), s.DB) }); slowest > 2*stage.Trip {
			s.Errorf("the slowest read took %v, want at most %v", slowest, 2*stage.Trip)
		}
		wantRoute("when the names are forgotten", "n2")
	})
}

// The write uses the tables of its last check, however old that is. The read has them confirmed.
func TestAReadHasTheTablesOfEarlierWritesChecked(t *testing.T) {
	for _, handles := range []string{"one handle", "two handles", "a closed handle"} {
		for onChange, want := range map[string]string{"": "n2", ":relid 20001": "n1"} {
			playTables(t, "", func(s *stage.Stage) {
				writer := s.DB
				if handles != "one handle" {
					defer writer.Close()
					s.OpenDB("")
				}
				s.Node(2).FollowImmediately()
				s.ReadNode(s.Context(), s.DB)
				s.Pass(time.Second)
				s.Node(2).StopReplay()
				s.AnswerObjects(scriptedTables(onChange))
				repeat(2*time.Second, 100*time.Millisecond, func() { wantRead(s, handles+", before the write", "n2") })
				s.Exec(s.Context(), writer, stage.Insert)
				if handles == "a closed handle" {
					writer.Close()
					want = "n1"
				}
				wantRead(s, fmt.Sprintf("%s, with the links %q", handles, onChange), want)
			})
		}
	}
}

func TestAWriteWithNewNamesGetsItsTablesLater(t *testing.T) {
	for text, want := range map[string]string{
		"UPDATE t SET i = 1": "n2", "UPDATE node SET i = 1": "n1", "UPDATE t SET i = 1 RETURNING i": "n1", "UPDATE absent SET i = 1": "n1",
	} {
		playTables(t, "", func(s *stage.Stage) {
			s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) { // the look-up ends after the write
				slow := pgfake.Reply{Fault: pgfake.Fault{Delay: 5 * stage.Trip}}
				return slow, strings.HasPrefix(q.SQL, "SELECT pg_catalog.set_config('helios.path'")
			})
			s.Exec(s.Context(), s.DB, text)
			wantRead(s, "directly after "+text, want)
			s.Pass(time.Second)
			wantRead(s, "a second after "+text, want)
		})
	}
}

// A new trigger may have turned synchronous_commit off, so that the commit is after the flush position.
func TestAWriteWithOldFactsCoversAnUnflushedCommit(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.Pass(2 * time.Second)
		s.ResetLog()
		if s.Exec(s.Context(), s.DB, stage.Insert); !strings.Contains(s.Told(), "synchronous_commit") {
			s.Errorf("the write has not asked how it was committed; log:\n%s", s.Told())
		}
	})
}

func TestAFunctionWithoutARecentCheckRunsOnThePrimary(t *testing.T) {
	for name, fault := range map[string]pgfake.Fault{"refused": pgfake.Fail("53200", "out of memory"), "late": {Delay: 3 * time.Second}} {
		stage.Play(t, 2, "probe_interval=200ms", func(s *stage.Stage) {
			learnPrice(s)
			wantCall(s, "with checks", "n2")
			watchQueries(s, fault)
			s.Pass(time.Second)
			wantCall(s, "while the check is "+name, "n1")
		})
	}
}

func TestReadsOfReplicasGoOnWhileThePrimaryHangs(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		learnPrice(s)
		s.Warm()
		watchQueries(s, pgfake.Fault{Then: pgfake.Silent})
		if slowest := repeat(5*time.Second, stage.Trip, func() { wantRead(s, "without an answer of the catalog", "n2") }); slowest > 500*time.Millisecond {
			s.Errorf("the slowest read took %v, want at most 500ms", slowest)
		}
	})
}

func TestAReadInAStreamOfDDLBlamesNoReplica(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.SetLatency(200 * time.Microsecond)
		s.Handle("DO *", pgfake.Reply{})
		watchQueries(s, pgfake.Fault{Delay: 5 * time.Millisecond})
		repeat(1500*time.Millisecond, 4*time.Millisecond, func() {
			s.Exec(s.Context(), s.DB, "DO $$BEGIN INSERT INTO log VALUES (1); END$$")
			s.ReadNode(s.Context(), s.DB)
		})
		if list := s.Driver.CostliestReads(); len(list) != 1 || !strings.Contains(list[0].Cause, "catalog") {
			s.Errorf("list = %+v, want one read whose cause is the catalog", list)
		}
	})
}
