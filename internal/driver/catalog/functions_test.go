package catalog_test

import (
	"context"
	"database/sql"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// A scriptedFunction is the function price in the catalog.
type scriptedFunction struct {
	volatile bool
	body     string
}

// answerPrice registers the function price, and the answer to a call of it.
func answerPrice(s *stage.Stage, f scriptedFunction) {
	s.Handle("SELECT price()", pgfake.Row(1))
	s.Handle("ALTER *", pgfake.Reply{})
	flags := map[bool]string{true: "v", false: "s"}[f.volatile]
	s.AnswerObjects(map[string][7]string{
		"F price": {3: ":funcid 20000"}, "f 20000": {"app", "price", flags, "", "", "sql", f.body},
		"F pg_advisory_lock": {3: ":funcid 2880"}, "f 2880": {"pg_catalog", "pg_advisory_lock", "v", "", "", "internal", ""},
	})
}

// learnPrice calls a function that only reads, so that the driver finds it in the catalog.
func learnPrice(s *stage.Stage) {
	s.Helper()
	answerPrice(s, scriptedFunction{})
	call(s)
	s.Pass(3 * time.Second)
}

// call executes a function. It returns the nodes that have executed it since the last call.
func call(s *stage.Stage) string {
	s.Helper()
	const text = "SELECT price()"
	before := len(s.Executed(text))
	stage.One[int](s, context.WithoutCancel(s.Context()), s.DB, text)
	return strings.Join(s.Executed(text)[before:], " ")
}

// wantCall checks on which node a function is executed.
func wantCall(s *stage.Stage, when, node string) {
	s.Helper()
	if got := call(s); got != node {
		s.Errorf("%s, price was executed on %s, want %s; log:\n%s", when, got, node, s.Told())
	}
}

func TestFunctionsThatOnlyReadRunOnReplicas(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert) // the replica can prove a position from now on
		answerPrice(s, scriptedFunction{})
		wantCall(s, "at its first use", "n2")

		answerPrice(s, scriptedFunction{volatile: true})
		s.Exec(s.Context(), s.DB, "ALTER FUNCTION price VOLATILE")
		wantCall(s, "after this program has changed the schema", "n1")

		answerPrice(s, scriptedFunction{})
		s.Pass(time.Second)
		wantCall(s, "a second after another program has changed it", "n2")
		conn := s.Session()
		for _, text := range []string{"BEGIN", "ALTER FUNCTION price VOLATILE"} {
			s.Exec(s.Context(), conn, text)
		}
		call(s) // asks the primary for the position of the BEGIN block
		wantCall(s, "before the COMMIT of a change", "n2")
		answerPrice(s, scriptedFunction{volatile: true})
		s.Exec(s.Context(), conn, "COMMIT")
		wantCall(s, "after the COMMIT of a change", "n1")
		if err := conn.Close(); err != nil {
			s.Error(err)
		}

		answerPrice(s, scriptedFunction{body: "SELECT pg_advisory_lock /* job */ (1)"})
		s.Pass(time.Second)
		wantCall(s, "as a function that takes a lock", "n1")
	})
}

// The catalog may have changed since the driver has read it. So on the primary, a function that only
// reads according to the catalog gets a read-only transaction.
func TestOnThePrimaryACallOfAFunctionCannotWriteUnnoticed(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		answerPrice(s, scriptedFunction{})
		call(s)
		s.Pass(3 * time.Second)
		s.ResetLog()
		session := helios.NewSession()
		ctx := helios.WithSession(helios.Primary(s.Context()), session)
		stage.One[int](s, ctx, s.DB, "SELECT price()")
		s.WantExecuted("BEGIN READ ONLY", "n1")
		s.WantExecuted("COMMIT", "n1")
		if session.Token() == (helios.Token{}) {
			s.Error("the session does not know the position of the call")
		}

		s.Node(2).StopReplay()
		writes := pgfake.Row(1)
		writes.Writes = true
		s.Handle("SELECT price()", writes)
		stage.One[int](s, ctx, s.DB, "SELECT price()")
		s.WantExecuted("SELECT price()", "n1", "n1")
		wantRead(s, "after a call that has written", "n1")
	})
}

// A call of an unknown function is sent like a write. If that made later reads wait for its position, a program
// that calls functions all the time would never leave the primary.
func TestCallsOfFunctionsLeaveThePrimary(t *testing.T) {
	for _, lsn := range []string{"eager", "lazy", "off&consistency=eventual", "eager&resolve=all", "lazy&resolve=all"} {
		stage.Play(t, 2, stage.Rare+"&lsn="+lsn, func(s *stage.Stage) {
			answerPrice(s, scriptedFunction{})
			for range 500 { // without a pause
				call(s)
			}
			wantCall(s, "lsn="+lsn+": with the catalog", "n2")
		})
	}
}

// A call on the primary that has written nothing concerns only the session that has read its result.
func TestACallOnThePrimaryMovesOnlyItsSession(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		learnPrice(s)
		s.Node(2).StopReplay()
		s.CommitElsewhere()
		stage.One[int](s, helios.WithSession(helios.Primary(s.Context()), helios.NewSession()), s.DB, "SELECT price()")
		wantRead(s, "after a call in a session", "n2")
		tx, err := s.DB.BeginTx(helios.Primary(s.Context()), &sql.TxOptions{ReadOnly: true})
		if err != nil {
			s.Fatal(err)
		}
		stage.One[int](s, s.Context(), tx, "SELECT price()")
		if err := tx.Commit(); err != nil {
			s.Error(err)
		}
		wantRead(s, "after a call in a read-only transaction", "n2")
	})
}

// A function on the primary may see commits with synchronous_commit=off before they are flushed.
func TestReadsSeeWhatAFunctionHasSeenBefore(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		learnPrice(s)
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		s.Node(1).SetInsertLSN(s.Node(1).Position().LSN + 0x100)
		stage.One[int](s, helios.Primary(ctx), s.DB, "SELECT price()")
		if got := s.ReadNode(ctx, s.DB); got != "n1" {
			s.Errorf("a read went to %s, want n1: n2 lacks what the function has seen", got)
		}
	})
}

func TestTheOutcomeOfACallIsFoundOutWithResolveAll(t *testing.T) {
	stage.Play(t, 2, "resolve=all", func(s *stage.Stage) {
		learnPrice(s)
		s.Node(1).Inject("SELECT price()", 1, pgfake.Fault{Then: pgfake.Cut})
		stage.One[int](s, helios.Primary(s.Context()), s.DB, "SELECT price()")
		wantCall(s, "after a lost answer", "n2")
	})
}

func TestAFunctionThatWritesAgainstItsDeclarationStaysOnThePrimary(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		answerPrice(s, scriptedFunction{})
		call(s)
		s.Pass(3 * time.Second)
		s.Handle("SELECT price()", pgfake.Reply{Columns: []pgfake.Column{{Name: "price", OID: 20}}, Rows: [][]any{{1}}, Writes: true})
		stage.One[int](s, helios.Primary(s.Context()), s.DB, "SELECT price()")
		wantCall(s, "after it has written", "n1")
	})
}

// A replica may not have the function yet, or only an older one that writes.
func TestAFunctionNeedsAReplicaThatHasIt(t *testing.T) {
	for _, level := range []string{"session", "eventual", "bounded:1h"} {
		stage.Play(t, 2, "consistency="+level, func(s *stage.Stage) {
			answerPrice(s, scriptedFunction{})
			s.Node(2).StopReplay()
			s.Exec(s.Context(), s.DB, "INSERT INTO t VALUES (1)") // as if another program had created the function
			call(s)
			s.Pass(3 * time.Second)
			wantCall(s, level+": while the replica is behind the catalog", "n1")
			s.Node(2).FollowImmediately()
			s.Pass(3 * time.Second)
			wantCall(s, level+": after the replica has caught up", "n2")
		})
	}
}

func TestAFunctionNeedsAReplicaThatHasItAfterAFailover(t *testing.T) {
	stage.Play(t, 3, "consistency=eventual", func(s *stage.Stage) {
		s.Node(3).StopReplay()
		s.CommitElsewhere() // another program creates the function
		learnPrice(s)
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Pass(10 * time.Second)
		for range 2 {
			wantCall(s, "while n3 is behind the catalog", "n2")
		}
	})
}

func TestWithoutTheCatalogStatementsWithNamesRunOnThePrimary(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		var queries atomic.Int32
		s.Handle("SELECT price()", pgfake.Row(1))
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			if !pgfake.IsCatalogQuery(q.SQL) || q.Describing {
				return pgfake.Reply{}, false
			}
			queries.Add(1)
			return pgfake.Reply{Fault: pgfake.Fail("42501", "permission denied for table pg_proc")}, true
		})
		for range 60 {
			wantCall(s, "without rights for the catalog", "n1")
			if got := s.ReadNode(s.Context(), s.DB); got != "n1" {
				s.Errorf("a read of an unknown relation went to %s, want n1", got)
			}
			s.Pass(time.Second)
		}
		if n := queries.Load(); n < 1 || n > 12 {
			s.Errorf("the driver has asked the catalog %d times in a minute, want a few", n)
		}
	})
}

func wantRead(s *stage.Stage, when, node string) {
	s.Helper()
	if got := s.ReadNode(s.Context(), s.DB); got != node {
		s.Errorf("%s, the read went to %s, want %s; log:\n%s", when, got, node, s.Told())
	}
}

func TestNamesAreLookedUpWithoutAPrimary(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Node(1).Kill()
		s.Pass(5 * time.Second)
		wantRead(s, "without a primary", "n2")
	})
}

func TestFunctionsInTheDSNNeedNoCatalog(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&read_functions=app.audit,price", func(s *stage.Stage) {
		s.Handle("SELECT price()", pgfake.Row(1))
		wantCall(s, "with read_functions", "n2")
	})
	stage.Play(t, 2, stage.Rare+"&write_functions=app.price", func(s *stage.Stage) {
		answerPrice(s, scriptedFunction{})
		call(s)
		s.Pass(3 * time.Second)
		wantCall(s, "with write_functions", "n1")
		if route, err := s.Driver.Explain(s.Context(), "SELECT price()"); err != nil || route.Reason != "function price is in write_functions" {
			s.Errorf("Explain = %+v, %v", route, err)
		}
	})
}

func TestAReadThatWaitsForAPrimaryTakesALateAnswerOfTheCatalog(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			late := pgfake.CatalogReply()
			if !q.Describing {
				late.Delay = 2 * time.Second
			}
			return late, pgfake.IsCatalogQuery(q.SQL)
		})
		s.Node(1).Kill()
		s.Pass(5 * time.Second)
		wantRead(s, "with a slow catalog and no primary", "n2")
	})
}
