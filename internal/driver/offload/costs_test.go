package offload

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAFrequentStatementStaysAmongManyOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var costs Costs
		explained := 0
		add := func(sql string, explain func() Cause) {
			costs.Add(sql, Behind, time.Now().Add(-time.Millisecond), explain)
		}
		const calls = 2 * maxTexts
		for i := range calls {
			add(fmt.Sprintf("SELECT v FROM t WHERE id = %d", i), func() Cause { explained++; return Cause{Text: "written"} })
			add(fmt.Sprintf("SELECT %s FROM table%c%c%c", strings.Repeat("x", maxLength), 'a'+i%26, 'a'+i/26%26, 'a'+i/676), func() Cause { return Cause{} })
			time.Sleep(time.Millisecond)
		}
		list := costs.List()
		want := Cost{SQL: "SELECT v FROM t WHERE id = $1", Reason: "behind", Cause: "written", Calls: calls, Time: calls * time.Millisecond, Last: list[0].Last}
		want.Summary, want.Caller = "SELECT t", list[0].Caller
		if list[0] != want || len(list) != maxRows || len(costs.byText) > maxTexts || len(list[1].SQL) > maxLength+len(" …") {
			t.Errorf("%d rows for %d texts, the first is %+v; want %d rows and %+v", len(list), len(costs.byText), list[0], maxRows, want)
		}
		if seconds := calls / 1000; explained != seconds+1 {
			t.Errorf("the cause was searched %d times in %d s, want once at first and once a second", explained, seconds)
		}
	})
}
