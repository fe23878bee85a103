package offload

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTheLoadAddsUpAllReadsAndOwnQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var costs Costs
		var ownQueries OwnQueries
		ago := func(d time.Duration) time.Time { return time.Now().Add(-d) }
		for i := range 3 * maxRows { // most of them leave the list
			costs.Add(fmt.Sprintf("SELECT c%d FROM a_view", i), Behind, ago(time.Millisecond), func() Cause {
				return Cause{Text: "written", Detail: fmt.Sprint(i), Table: "orders", Remedy: "wait"}
			})
		}
		costs.Add("SELECT * FROM users", Requested, ago(100*time.Millisecond), func() Cause { return Cause{Text: "hint"} })
		ownQueries.Add(PositionByCall, ago(300*time.Millisecond))
		text := func(sums []Sum) (text string) {
			for _, s := range sums {
				text += fmt.Sprintf("{%s %s %d %v}", s.Name, s.Remedy, s.Calls, s.Time)
			}
			return text
		}
		const causes = "{written wait 600 600ms}{" + asksForPosition + " " + askOnce + " 1 300ms}{hint  1 100ms}"
		const tables = "{orders  600 600ms}{" + ownQueriesName + "  1 300ms}{users  1 100ms}"
		if got := costs.Load(&ownQueries); text(got.Causes) != causes || text(got.Tables) != tables {
			t.Errorf("Load = %v\nwant %s %s", got, causes, tables)
		}
		if first := costs.List()[0]; first.Summary != "SELECT users" || !strings.Contains(first.Caller, "(") {
			t.Errorf("the costliest read is %+v, want its summary and a caller", first)
		}
	})
}

func TestTheLoadHasALimit(t *testing.T) {
	var costs Costs
	for i := range 2 * maxRows {
		costs.Add(fmt.Sprintf("SELECT * FROM t%c%c", 'a'+i/26, 'a'+i%26), Behind, time.Now(), func() Cause { return Cause{Text: fmt.Sprint(i)} })
	}
	costs.Add("SELECT * FROM late", Behind, time.Now().Add(-time.Hour), func() Cause { return Cause{Text: "late"} })
	load := costs.Load(new(OwnQueries))
	for _, list := range [][]Sum{load.Causes, load.Tables} {
		var all Sum
		for _, sum := range list {
			all.add(sum)
		}
		if len(list) != maxRows+1 || all.Calls != 2*maxRows+1 || list[0].Name != "late" {
			t.Errorf("%d sums have %d calls, and begin with %q; want %d with %d, and late", len(list), all.Calls, list[0].Name, maxRows+1, 2*maxRows+1)
		}
	}
}

func TestASummaryHasEachTableOnce(t *testing.T) {
	for sql, want := range map[string]string{
		`select * FROM Users WHERE id IN (select 1 FROM public.orders, users)`:                      "SELECT orders, users",
		`SELECT * FROM "a.b"."My table", "select"`:                                                  "SELECT My table, select",
		`WITH a AS (SELECT * FROM kine), b(x) AS MATERIALIZED (SELECT 1 FROM a) SELECT * FROM a, b`: "SELECT kine",
		`SELECT id, orders.n, rank() OVER w FROM users, orders WINDOW w AS (ORDER BY n)`:            "SELECT orders, users",
		`SELECT id, orders.n FROM orders CROSS JOIN f(n) AS (a int)`:                                "SELECT f, orders",
		`SELECT 'FROM secret'`: "SELECT",
		``:                     "",
	} {
		if got, _ := summarize(sql); got != want {
			t.Errorf("summarize(%q) = %q, want %q", sql, got, want)
		}
	}
}
