package engine_test

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// A scriptedFunction is the function price in the catalog.
type scriptedFunction struct {
	volatile bool
	body     string
}

// answerObjects makes the catalog contain the objects. The key is the kind with the name or OID, such as "F price" or
// "f 20000". The value has the columns after the stamp. A later call replaces all objects.
func (s *stage) answerObjects(objects map[string][7]string) {
	s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
		if !pgfake.IsCatalogQuery(q.SQL) || q.Describing {
			return pgfake.Reply{}, false
		}
		reply := pgfake.CatalogReply()
		for item := range strings.SplitSeq(string(q.Args[0].Data), "\x01") {
			f := strings.Split(item, "\x02") // number, kind, schema, name, OID, stamp
			o, found := objects[f[1][:1]+" "+cmp.Or(f[3], f[4])]
			if stamp := fmt.Sprint(o); found && stamp != f[5] {
				reply.Rows = append(reply.Rows, []any{f[0], stamp, o[0], o[1], o[2], o[3], o[4], o[5], o[6]})
			}
		}
		return reply, true
	})
}

// answerPrice registers the function price, and the answer to a call of it.
func (s *stage) answerPrice(f scriptedFunction) {
	s.Handle("SELECT price()", pgfake.Row(1))
	s.Handle("ALTER *", pgfake.Reply{})
	flags := map[bool]string{true: "v", false: "s"}[f.volatile]
	s.answerObjects(map[string][7]string{
		"F price": {3: ":funcid 20000"}, "f 20000": {"app", "price", flags, "", "", "sql", f.body},
		"F pg_advisory_lock": {3: ":funcid 2880"}, "f 2880": {"pg_catalog", "pg_advisory_lock", "v", "", "", "internal", ""},
	})
}

// learnPrice calls a function that only reads, so that the driver finds it in the catalog.
func (s *stage) learnPrice() {
	s.Helper()
	s.answerPrice(scriptedFunction{})
	s.call()
	s.pass(3 * time.Second)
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
		s.exec(s.Context(), s.db, insert) // the replica can prove a position from now on
		s.answerPrice(scriptedFunction{})
		s.wantCall("at its first use", "n2")

		s.answerPrice(scriptedFunction{volatile: true})
		s.exec(s.Context(), s.db, "ALTER FUNCTION price VOLATILE")
		s.wantCall("after this program has changed the schema", "n1")

		s.answerPrice(scriptedFunction{})
		s.pass(time.Second)
		s.wantCall("a second after another program has changed it", "n2")
		conn := s.session()
		for _, text := range []string{"BEGIN", "ALTER FUNCTION price VOLATILE"} {
			s.exec(s.Context(), conn, text)
		}
		s.call() // asks the primary for the position of the BEGIN block
		s.wantCall("before the COMMIT of a change", "n2")
		s.answerPrice(scriptedFunction{volatile: true})
		s.exec(s.Context(), conn, "COMMIT")
		s.wantCall("after the COMMIT of a change", "n1")
		if err := conn.Close(); err != nil {
			s.Error(err)
		}

		s.answerPrice(scriptedFunction{body: "SELECT pg_advisory_lock /* job */ (1)"})
		s.pass(time.Second)
		s.wantCall("as a function that takes a lock", "n1")
	})
}

// The catalog may have changed since the driver has read it. So on the primary, a function that only
// reads according to the catalog is executed like a write.
func TestOnThePrimaryACallOfAFunctionIsAWrite(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.answerPrice(scriptedFunction{})
		s.call()
		s.pass(3 * time.Second)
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
			s.answerPrice(scriptedFunction{})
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
		s.answerPrice(scriptedFunction{})
		s.call()
		s.pass(3 * time.Second)
		s.Handle("SELECT price()", pgfake.Reply{Columns: []pgfake.Column{{Name: "price", OID: 20}}, Rows: [][]any{{1}}, Writes: true})
		one[int](s, helios.Primary(s.Context()), s.db, "SELECT price()")
		s.wantCall("after it has written", "n1")
	})
}

// A replica may not have the function yet, or only an older one that writes.
func TestAFunctionNeedsAReplicaThatHasIt(t *testing.T) {
	for _, level := range []string{"session", "eventual", "bounded:1h"} {
		play(t, 2, "consistency="+level, func(s *stage) {
			s.answerPrice(scriptedFunction{})
			s.Node(2).StopReplay()
			s.exec(s.Context(), s.db, "INSERT INTO t VALUES (1)") // as if another program had created the function
			s.call()
			s.pass(3 * time.Second)
			s.wantCall(level+": while the replica is behind the catalog", "n1")
			s.Node(2).FollowImmediately()
			s.pass(3 * time.Second)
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

func TestWithoutTheCatalogStatementsWithNamesRunOnThePrimary(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		var questions atomic.Int32
		s.Handle("SELECT price()", pgfake.Row(1))
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			if !pgfake.IsCatalogQuery(q.SQL) || q.Describing {
				return pgfake.Reply{}, false
			}
			questions.Add(1)
			return pgfake.Reply{Fault: pgfake.Fail("42501", "permission denied for table pg_proc")}, true
		})
		for range 60 {
			s.wantCall("without rights for the catalog", "n1")
			if got := s.node(s.Context(), s.db); got != "n1" {
				s.Errorf("a read of an unknown relation went to %s, want n1", got)
			}
			s.pass(time.Second)
		}
		if n := questions.Load(); n < 1 || n > 12 {
			s.Errorf("the driver has asked the catalog %d times in a minute, want a few", n)
		}
	})
}

// scriptedTables are the tables node, which the query "where" reads, and t, which "insert" writes. onChange has the links of t.
func scriptedTables(onChange string) map[string][7]string {
	return map[string][7]string{
		"R node": {3: ":relid 20001"}, "r 20001": {"public", "node", "r"},
		"R t": {3: ":relid 20002"}, "r 20002": {"public", "t", "r", "", onChange},
	}
}

// playTables is like play with two nodes and those tables. The replica does not replay.
func playTables(t *testing.T, params string, f func(s *stage)) {
	t.Helper()
	play(t, 2, params, func(s *stage) {
		s.answerObjects(scriptedTables(""))
		s.Handle("UPDATE *", pgfake.Reply{Columns: []pgfake.Column{{Name: "i", OID: 20}}, Writes: true})
		s.exec(s.Context(), s.db, insert)
		s.pass(time.Second)
		s.node(s.Context(), s.db)
		s.Node(2).StopReplay()
		f(s)
	})
}

func (s *stage) wantRead(when, node string) {
	s.Helper()
	if got := s.node(s.Context(), s.db); got != node {
		s.Errorf("%s, the read went to %s, want %s; log:\n%s", when, got, node, s.told())
	}
}

func TestAReadWaitsOnlyForWritesToItsTables(t *testing.T) {
	inTx := func(texts ...string) func(*stage) {
		return func(s *stage) {
			if err := helios.InTx(s.Context(), s.db, nil, func(ctx context.Context, tx *sql.Tx) error {
				for _, text := range texts {
					s.exec(ctx, tx, text)
				}
				return nil
			}); err != nil {
				s.Fatal(err)
			}
		}
	}
	exec := func(text string) func(*stage) { return func(s *stage) { s.exec(s.Context(), s.db, text) } }
	for name, tt := range map[string]struct {
		write func(*stage)
		want  string
	}{
		"another table":               {exec(insert), "n2"},
		"without its position":        {func(s *stage) { justAsked(s.cluster); s.exec(s.Context(), s.db, insert) }, "n2"},
		"in a session":                {func(s *stage) { s.exec(helios.WithSessionID(s.Context(), "a"), s.db, insert) }, "n2"},
		"in a transaction":            {inTx(insert, insert), "n2"},
		"its table":                   {exec("UPDATE node SET name = 'a'"), "n1"},
		"its table, without position": {func(s *stage) { justAsked(s.cluster); s.exec(s.Context(), s.db, "UPDATE node SET name = 'a'") }, "n1"},
		"its table, in a transaction": {inTx(insert, "UPDATE node SET name = 'a'"), "n1"},
		"a table that is not known":   {exec("UPDATE other SET i = 1"), "n1"},
		"rows of others":              {exec("UPDATE t SET i = 1 RETURNING i"), "n1"},
		"a read in the transaction":   {inTx(insert, visible), "n1"},
	} {
		for _, params := range []string{"lsn=eager", "track=all"} {
			playTables(t, params, func(s *stage) {
				tt.write(s)
				want := map[bool]string{true: "n1", false: tt.want}[params == "track=all"]
				s.wantRead(name+", "+params, want)
				s.pass(time.Second)
				s.wantRead(name+", "+params+", a second later", want)
			})
		}
	}
}

func TestATriggerOfAnotherProgramCountsForEarlierWrites(t *testing.T) {
	playTables(t, "", func(s *stage) {
		s.answerObjects(scriptedTables(":relid 20001"))
		s.exec(s.Context(), s.db, insert) // before the driver knows
		s.pass(time.Second)
		s.wantRead("a second after the change", "n1")
	})
}

func TestTablesAreNotTrustedWithoutChecks(t *testing.T) {
	playTables(t, "", func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		s.wantRead("while the checks succeed", "n2")
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			return pgfake.Reply{Fault: pgfake.Fail("53200", "out of memory")}, pgfake.IsCatalogQuery(q.SQL) && !q.Describing
		})
		s.pass(time.Second)
		s.wantRead("a second after the last check", "n1")
		s.Node(2).FollowImmediately()
		s.pass(time.Second)
		s.wantRead("when the replica has all writes", "n2")
	})
}

func TestAnIdleProgramDoesNotAskTheCatalog(t *testing.T) {
	playTables(t, "", func(s *stage) {
		s.pass(3 * time.Minute)
		var questions atomic.Int32
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			if pgfake.IsCatalogQuery(q.SQL) {
				questions.Add(1)
			}
			return pgfake.Reply{}, false
		})
		if s.pass(10 * time.Second); questions.Load() != 0 {
			s.Errorf("%d questions to the catalog in ten idle seconds, want none", questions.Load())
		}
		s.exec(s.Context(), s.db, insert)
		s.wantRead("after the pause", "n2")
	})
}

func TestNamesAreLookedUpWithoutAPrimary(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		s.Node(1).Kill()
		s.pass(5 * time.Second)
		s.wantRead("without a primary", "n2")
	})
}

func TestFunctionsInTheDSNNeedNoCatalog(t *testing.T) {
	play(t, 2, rare+"&read_functions=app.audit,price", func(s *stage) {
		s.Handle("SELECT price()", pgfake.Row(1))
		s.wantCall("with read_functions", "n2")
	})
	play(t, 2, rare+"&write_functions=app.price", func(s *stage) {
		s.answerPrice(scriptedFunction{})
		s.call()
		s.pass(3 * time.Second)
		s.wantCall("with write_functions", "n1")
		if route, err := s.cluster.Explain(s.Context(), "SELECT price()"); err != nil || route.Reason != "function price is in write_functions" {
			s.Errorf("Explain = %+v, %v", route, err)
		}
	})
}
