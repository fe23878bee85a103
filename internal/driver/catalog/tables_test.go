package catalog_test

import (
	"context"
	"database/sql"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// scriptedTables are the tables node, which the query "where" reads, and t, which "insert" writes. onChange has the links of t.
func scriptedTables(onChange string) map[string][7]string {
	return map[string][7]string{
		"R node": {3: ":relid 20001"}, "r 20001": {"public", "node", "r"},
		"R t": {3: ":relid 20002"}, "r 20002": {"public", "t", "r", "", onChange},
	}
}

// playTables is like stage.Play with two nodes and those tables. The replica does not replay.
func playTables(t *testing.T, params string, f func(s *stage.Stage)) {
	t.Helper()
	stage.Play(t, 2, params, func(s *stage.Stage) {
		s.AnswerObjects(scriptedTables(""))
		s.Handle("UPDATE *", pgfake.Reply{Columns: []pgfake.Column{{Name: "i", OID: 20}}, Writes: true})
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Pass(time.Second)
		s.ReadNode(s.Context(), s.DB)
		s.Node(2).StopReplay()
		f(s)
	})
}

func TestAReadWaitsOnlyForWritesToItsTables(t *testing.T) {
	inTx := func(texts ...string) func(*stage.Stage) {
		return func(s *stage.Stage) {
			inTx(s, nil, func(ctx context.Context, tx *sql.Tx) {
				for _, text := range texts {
					s.Exec(ctx, tx, text)
				}
			})
		}
	}
	exec := func(text string) func(*stage.Stage) { return func(s *stage.Stage) { s.Exec(s.Context(), s.DB, text) } }
	for name, tt := range map[string]struct {
		write func(*stage.Stage)
		want  string
	}{
		"another table":        {exec(stage.Insert), "n2"},
		"without its position": {func(s *stage.Stage) { stage.JustAsked(s.Driver); s.Exec(s.Context(), s.DB, stage.Insert) }, "n2"},
		"in a session":         {func(s *stage.Stage) { s.Exec(helios.WithSessionID(s.Context(), "a"), s.DB, stage.Insert) }, "n2"},
		"in a transaction":     {inTx(stage.Insert, stage.Insert), "n2"},
		"its table":            {exec("UPDATE node SET name = 'a'"), "n1"},
		"its table, without position": {func(s *stage.Stage) {
			stage.JustAsked(s.Driver)
			s.Exec(s.Context(), s.DB, "UPDATE node SET name = 'a'")
		}, "n1"},
		"its table, in a transaction": {inTx(stage.Insert, "UPDATE node SET name = 'a'"), "n1"},
		"a table that is not known":   {exec("UPDATE other SET i = 1"), "n1"},
		"rows of others":              {exec("UPDATE t SET i = 1 RETURNING i"), "n1"},
		"a read in the transaction":   {inTx(stage.Insert, stage.Visible), "n1"},
	} {
		for _, params := range []string{"lsn=eager", "track=all"} {
			playTables(t, params, func(s *stage.Stage) {
				tt.write(s)
				want := map[bool]string{true: "n1", false: tt.want}[params == "track=all"]
				wantRead(s, name+", "+params, want)
				s.Pass(time.Second)
				wantRead(s, name+", "+params+", a second later", want)
			})
		}
	}
}

func TestASessionReadWaitsOnlyForItsTablesIfTheDefaultIsGlobal(t *testing.T) {
	playTables(t, "consistency=global", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		if got := s.ReadNode(helios.WithConsistency(s.Context(), helios.PerSession), s.DB); got != "n2" {
			s.Errorf("%s has answered after a write to another table, want n2", got)
		}
	})
}

func TestATriggerOfAnotherProgramCountsForEarlierWrites(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.AnswerObjects(scriptedTables(":relid 20001"))
		s.Exec(s.Context(), s.DB, stage.Insert) // before the driver knows
		s.Pass(time.Second)
		wantRead(s, "a second after the change", "n1")
	})
}

func TestTablesAreNotTrustedWithoutChecks(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		wantRead(s, "while the checks succeed", "n2")
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			return pgfake.Reply{Fault: pgfake.Fail("53200", "out of memory")}, pgfake.IsCatalogQuery(q.SQL) && !q.Describing
		})
		s.Pass(time.Second)
		wantRead(s, "a second after the last check", "n1")
		s.Node(2).FollowImmediately()
		s.Pass(time.Second)
		wantRead(s, "when the replica has all writes", "n2")
	})
}

func TestAnIdleProgramDoesNotAskTheCatalog(t *testing.T) {
	playTables(t, "", func(s *stage.Stage) {
		s.Pass(3 * time.Minute)
		var queries atomic.Int32
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			if pgfake.IsCatalogQuery(q.SQL) {
				queries.Add(1)
			}
			return pgfake.Reply{}, false
		})
		if s.Pass(10 * time.Second); queries.Load() != 0 {
			s.Errorf("%d queries to the catalog in ten idle seconds, want none", queries.Load())
		}
		s.Exec(s.Context(), s.DB, stage.Insert)
		wantRead(s, "after the pause", "n2")
	})
}
