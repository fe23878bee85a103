package engine_test

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// A scripted function is the answer of the catalog to a question about functions.
type scriptedFunction struct {
	volatile   bool
	definition string
}

// isCatalogQuery reports whether sql is the driver's question to the catalog.
func isCatalogQuery(sql string) bool {
	return strings.HasPrefix(sql, "SELECT pg_catalog.left(kind, 1)")
}

// nothingInCatalog returns the answer to a question about names that mean nothing.
func nothingInCatalog() pgfake.Reply {
	reply := pgfake.Row("f", "app", "name", "f", "f", "")
	reply.Rows = nil
	return reply
}

// answerCatalog registers the answers to questions about functions, and to calls of them. A later call
// replaces the functions.
func (s *stage) answerCatalog(functions map[string]scriptedFunction) {
	s.Handle("SELECT price()", pgfake.Row(1))
	s.Handle("ALTER *", pgfake.Reply{})
	s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
		if !isCatalogQuery(q.SQL) {
			return pgfake.Reply{}, false
		}
		reply := nothingInCatalog()
		if q.Describing {
			return reply, true
		}
		for name := range strings.SplitSeq(string(q.Args[0].Data), "\x01") {
			if f, known := functions[name[1:]]; known {
				volatile := "f"
				if f.volatile {
					volatile = "t"
				}
				reply.Rows = append(reply.Rows, []any{"f", "app", name[1:], volatile, "f", f.definition})
			}
		}
		return reply, true
	})
}

// learnPrice calls a function that only reads, until the driver has found it in the catalog.
func (s *stage) learnPrice() {
	s.Helper()
	s.answerCatalog(map[string]scriptedFunction{"price": {}})
	s.call()
	s.pass(3 * catalogPause)
}

// catalogQuestions returns the number of questions to the catalog.
func (s *stage) catalogQuestions() int {
	n := 0
	for _, e := range s.Log() {
		if isCatalogQuery(e.SQL) {
			n++
		}
	}
	return n
}

// call executes a function. It returns the nodes that have executed it since the last call.
func (s *stage) call() string {
	s.Helper()
	const text = "SELECT price()"
	before := len(s.executed(text))
	one[int](s, s.Context(), s.db, text)
	return strings.Join(s.executed(text)[before:], " ")
}

// wantCall checks on which node a function is executed.
func (s *stage) wantCall(when, node string) {
	s.Helper()
	if got := s.call(); got != node {
		s.Errorf("%s, price was executed on %s, want %s; log:\n%s", when, got, node, s.told())
	}
}

func TestFunctionsThatOnlyReadRunOnReplicas(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		price := func(f scriptedFunction) { s.answerCatalog(map[string]scriptedFunction{"price": f}) }
		price(scriptedFunction{})
		s.costs(2, "the first call, which is prepared and executed, and does not wait for the catalog", func() { s.wantCall("before the catalog is known", "n1") })
		s.pass(3 * catalogPause)
		s.wantCall("with the catalog", "n2")

		s.exec(s.Context(), s.db, "ALTER FUNCTION price VOLATILE")
		price(scriptedFunction{volatile: true})
		s.wantCall("after this program has changed the schema", "n1")
		s.pass(3 * catalogPause)
		s.wantCall("as a volatile function", "n1")

		price(scriptedFunction{})
		s.pass(catalogRefresh + 5*catalogPause)
		s.wantCall("after another program has changed it", "n2")
		conn := s.session()
		for _, text := range []string{"BEGIN", "ALTER FUNCTION price VOLATILE"} {
			s.exec(s.Context(), conn, text)
		}
		s.pass(3 * catalogPause) // the driver reads the catalog before the COMMIT
		s.call()                 // asks the primary for the position of the BEGIN block
		s.wantCall("before the COMMIT of a change", "n2")
		s.exec(s.Context(), conn, "COMMIT")
		price(scriptedFunction{volatile: true})
		s.wantCall("after the COMMIT of a change", "n1")
		if err := conn.Close(); err != nil {
			s.Error(err)
		}

		price(scriptedFunction{definition: "() AS 'SELECT pg_advisory_lock(1)'"})
		s.pass(catalogRefresh + 5*catalogPause)
		s.wantCall("as a function that takes a lock", "n1")
	})
}

// The catalog may have changed since the driver has read it. So on the primary, a function that only
// reads according to the catalog is executed like a write.
func TestOnThePrimaryACallOfAFunctionIsAWrite(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.answerCatalog(map[string]scriptedFunction{"price": {}})
		s.call()
		s.pass(3 * catalogPause)
		s.ResetLog()
		session := helios.NewSession()
		ctx := helios.WithSession(helios.Primary(s.Context()), session)
		one[int](s, ctx, s.db, "SELECT price()")
		s.wantExecuted("BEGIN", "n1")
		s.wantExecuted("COMMIT", "n1")
		if session.Token() == (helios.Token{}) {
			s.Error("the session does not know the position of the call")
		}
	})
}

// A call on the primary is sent like a write. If that made later reads wait for its position, a program
// that calls functions all the time would never leave the primary.
func TestCallsOfFunctionsLeaveThePrimary(t *testing.T) {
	for _, lsn := range []string{"eager", "lazy", "off&consistency=eventual", "eager&resolve=all", "lazy&resolve=all"} {
		play(t, 2, rare+"&lsn="+lsn, func(s *stage) {
			s.answerCatalog(map[string]scriptedFunction{"price": {}})
			for range 500 { // without a pause
				s.call()
			}
			s.wantCall("lsn="+lsn+": with the catalog", "n2")
		})
	}
}

// A call on the primary that has written nothing concerns only the session that has read its result.
func TestACallOnThePrimaryMovesOnlyItsSession(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		s.learnPrice()
		s.Node(2).StopReplay()
		s.commitElsewhere()
		one[int](s, helios.WithSession(helios.Primary(s.Context()), helios.NewSession()), s.db, "SELECT price()")
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("after a call in a session, a read without a session went to %s, want n2", got)
		}
		tx, err := s.db.BeginTx(helios.Primary(s.Context()), &sql.TxOptions{ReadOnly: true})
		if err != nil {
			s.Fatal(err)
		}
		one[int](s, s.Context(), tx, "SELECT price()")
		if err := tx.Commit(); err != nil {
			s.Error(err)
		}
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("after a call in a read-only transaction, a read went to %s, want n2", got)
		}
	})
}

// A function on the primary may see commits with synchronous_commit=off before they are flushed.
func TestReadsSeeWhatAFunctionHasSeenBefore(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		s.learnPrice()
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		s.Node(1).SetInsertLSN(s.Node(1).Position().LSN + 0x100)
		one[int](s, helios.Primary(ctx), s.db, "SELECT price()")
		if got := s.node(ctx, s.db); got != "n1" {
			s.Errorf("a read went to %s, want n1: n2 lacks what the function has seen", got)
		}
	})
}

func TestTheOutcomeOfACallIsFoundOutWithResolveAll(t *testing.T) {
	play(t, 2, "resolve=all", func(s *stage) {
		s.learnPrice()
		s.Node(1).Inject("SELECT price()", 1, pgfake.Fault{Then: pgfake.Cut})
		one[int](s, helios.Primary(s.Context()), s.db, "SELECT price()")
		s.wantCall("after a lost answer", "n2")
	})
}

func TestAFunctionThatWritesAgainstItsDeclarationStaysOnThePrimary(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.answerCatalog(map[string]scriptedFunction{"price": {}})
		s.call()
		s.pass(3 * catalogPause)
		s.Handle("SELECT price()", pgfake.Reply{Columns: []pgfake.Column{{Name: "price", OID: 20}}, Rows: [][]any{{1}}, Writes: true})
		one[int](s, helios.Primary(s.Context()), s.db, "SELECT price()")
		s.wantCall("after it has written", "n1")
	})
}

// A replica may not have the function yet, or only an older one that writes.
func TestAFunctionNeedsAReplicaThatHasIt(t *testing.T) {
	for _, level := range []string{"session", "eventual", "bounded:1h"} {
		play(t, 2, "consistency="+level, func(s *stage) {
			s.answerCatalog(map[string]scriptedFunction{"price": {}})
			s.Node(2).StopReplay()
			s.exec(s.Context(), s.db, "INSERT INTO t VALUES (1)") // as if another program had created the function
			s.call()
			s.pass(3 * catalogPause)
			s.wantCall(level+": while the replica is behind the catalog", "n1")
			s.Node(2).FollowImmediately()
			s.pass(3 * catalogPause)
			s.wantCall(level+": after the replica has caught up", "n2")
		})
	}
}

func TestAFunctionNeedsAReplicaThatHasItAfterAFailover(t *testing.T) {
	play(t, 3, "consistency=eventual", func(s *stage) {
		s.Node(3).StopReplay()
		s.commitElsewhere() // another program creates the function
		s.learnPrice()
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.pass(10 * time.Second)
		for range 2 {
			s.wantCall("while n3 is behind the catalog", "n2")
		}
	})
}

func TestWithoutTheCatalogFunctionsRunOnThePrimary(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.Handle("SELECT price()", pgfake.Row(1))
		s.Handle("SELECT pg_catalog.left(kind*", pgfake.Reply{Fault: pgfake.Fail("42501", "permission denied for table pg_proc")})
		for range 60 {
			s.wantCall("without rights for the catalog", "n1")
			s.pass(time.Second)
		}
		if n := s.catalogQuestions(); n < 1 || n > 2 {
			s.Errorf("the driver has asked the catalog %d times in a minute, want once", n)
		}
	})
}

func TestFunctionsInTheDSNNeedNoCatalog(t *testing.T) {
	play(t, 2, rare+"&read_functions=app.audit,price", func(s *stage) {
		s.Handle("SELECT price()", pgfake.Row(1))
		s.wantCall("with read_functions", "n2")
	})
	play(t, 2, rare+"&write_functions=app.price", func(s *stage) {
		s.answerCatalog(map[string]scriptedFunction{"price": {}})
		s.call()
		s.pass(3 * catalogPause)
		s.wantCall("with write_functions", "n1")
		if route, err := s.cluster.Explain(s.Context(), "SELECT price()"); err != nil || route.Reason != "function price is in write_functions" {
			s.Errorf("Explain = %+v, %v", route, err)
		}
	})
}
