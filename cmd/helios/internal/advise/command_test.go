package advise

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// routeLog returns all that helios route --log prints for a log.
func routeLog(t *testing.T, log string, flags ...string) string {
	t.Helper()
	var out strings.Builder
	cli.Run(t.Context(), []cli.Command{Command()}, append([]string{"route", "--log"}, flags...), cli.Streams{In: strings.NewReader(log), Out: &out, Err: &out})
	return out.String()
}

// logOf returns the log of one session.
func logOf(statements ...string) string {
	return "[70] LOG:  statement: " + strings.Join(statements, "\n[70] LOG:  statement: ") + "\n"
}

// twoSessions returns a log with this log_line_prefix, in which replicas can answer 3 of 5 statements.
func twoSessions(prefix, user string) string {
	var log strings.Builder
	for n, line := range []struct {
		pid, xid int
		sql      string
	}{{70, 0, "BEGIN"}, {70, 0, "DELETE FROM t"}, {71, 0, "SELECT 1"}, {70, 725, "SELECT 2"}, {71, 0, "SELECT 3"}, {70, 725, "COMMIT"}, {70, 0, "SELECT 4"}} {
		values := map[string]string{
			"a": "pgAdmin 4 - DB:shop", "b": "client backend", "c": fmt.Sprintf("6b2b5074.%x", line.pid), "d": "shop", "e": "00000", "h": "::1", "i": "idle in transaction",
			"l": strconv.Itoa(n + 1), "L": "[local]", "m": "2027-01-05 08:00:01.500 +03", "n": "1799136001.500", "p": strconv.Itoa(line.pid), "Q": "-12", "r": "10.0.0.1(38258)",
			"s": "2027-01-05 08:00:00 UTC", "t": "2027-01-05 08:00:01 UTC", "u": user, "v": "3/" + strconv.Itoa(n), "x": strconv.Itoa(line.xid), "%": "%",
		}
		log.WriteString(regexp.MustCompile(`%-?\d*.`).ReplaceAllStringFunc(prefix, func(escape string) string {
			return fmt.Sprintf(escape[:len(escape)-1]+"s", values[escape[len(escape)-1:]])
		}) + "LOG:  statement: " + line.sql + "\n")
	}
	return log.String()
}

const threeOfFive = "Replicas can answer 3 of 5 statements (60%).\n\n"

func TestCommonPrefixesNeedNoFlag(t *testing.T) {
	tier.Quick(t)
	for _, prefix := range append([]string{
		"%m [%p] ", "%t [%p]: [%l-1] user=%u,db=%d,app=%a,client=%h ", "%t [%p]: db=%d,user=%u,app=%a,client=%h ", "%m [%p]: [%l-1] db=%d,user=%u ",
		"%t:%r:%u@%d:[%p]:", "%t-%c-", "%m %p %u %d %r ", "%m [%x] %c ", "%n [%x] pid=%p ", "[%l-1] %m [%p] ", "%m [%p] %q[user=%u,db=%d,app=%a,host=%h] ",
	}, commonPrefixes...) {
		if got := routeLog(t, twoSessions(prefix, "app")); !strings.HasPrefix(got, threeOfFive) {
			t.Errorf("%q:\n%swant %s", prefix, got, threeOfFive)
		}
	}
}

func TestOtherPrefixesNeedTheFlag(t *testing.T) {
	tier.Quick(t)
	for _, prefix := range []string{
		"%m [%x] [%p] ", "%m [%p] [%x] ", "%m [%l] [%p] ", "[%p] [%l] ", "%m %p [%l] ", "%m %r %d %u [%p] [%x]", "%a %p %u ", "%n <%u> [%p] ",
		"%-10u|%8p|%-5x|", "%m %q%u (%p) 100%% %z", "%a;%b;%d;%e;%h;%i;%l;%L;%m;%n;%P;%p;%Q;%r;%s;%t;%u;%v;%x;",
	} {
		log := twoSessions(prefix, "app")
		if got := routeLog(t, log); !strings.Contains(got, "is unknown") || !strings.Contains(got, "with --log_line_prefix") {
			t.Errorf("%q:\n%swant a request for --log_line_prefix", prefix, got)
		}
		if got := routeLog(t, log, "--log_line_prefix", prefix); !strings.HasPrefix(got, threeOfFive) {
			t.Errorf("%q with the flag:\n%swant %s", prefix, got, threeOfFive)
		}
	}
}

func TestTheGivenPrefixIsChecked(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct{ server, given, want string }{
		"a name with spaces":       {"%m %u %p ", "%m %u %p", threeOfFive},
		"another program's prefix": {"pg-0 postgres %m %p ", "%m %p ", threeOfFive},
		"another value":            {"%m [%p] ", "%m %p ", "--log_line_prefix does not match"},
		"no process ID":            {"%m [%l] ", "%m [%l] ", "have no process IDs"},
		"empty":                    {"", "", "have no process IDs"},
		"joined numbers":           {"%x%p ", "%x%p ", "nothing divides %p"},
	} {
		if got := routeLog(t, twoSessions(tt.server, "Ann Lee"), "--log_line_prefix="+tt.given); !strings.Contains(got, tt.want) {
			t.Errorf("%s:\n%swant %q", name, got, tt.want)
		}
	}
}

func reportOf(t *testing.T, log string) (r routeReport) {
	t.Helper()
	must.OK(t, json.Unmarshal([]byte(routeLog(t, log, "--json")), &r))
	return r
}

func TestListsAndGeneratedNamesMakeNoNewRows(t *testing.T) {
	tier.Quick(t)
	var statements []string
	for n := range 50 {
		statements = append(statements, fmt.Sprintf("DEALLOCATE pdo_stmt_%08x", n), "INSERT INTO t VALUES (DEFAULT, 'a')"+strings.Repeat(", (1, NULL)", n))
	}
	if r := reportOf(t, logOf(statements...)); len(r.Others) != 2 || r.Others[0].Count != 50 {
		t.Errorf("%d rows, want 2 with 50 executions each", len(r.Others))
	}
}

func TestMemoryAndOutputAreBounded(t *testing.T) {
	tier.Quick(t)
	const rare, frequent = 2 * maxSessions, 10
	for name, begin := range map[string]func(n int) string{
		"alone":                   func(int) string { return "70" },
		"in one transaction":      func(int) string { return "71" },
		"sessions without an end": strconv.Itoa,
	} {
		w := newRouteCounts()
		w.add("71", "", "BEGIN")
		for n := range rare {
			if id := begin(n); id != "70" && id != "71" {
				w.add(id, "", "BEGIN")
			}
			w.add(begin(n), "", fmt.Sprint("DELETE FROM t", n))
		}
		for range frequent {
			w.add("72", "", "DELETE FROM late")
		}
		if len(w.findings) > rare/3 || len(w.sessions) > maxSessions || (w.sessions["71"] != nil && len(w.sessions["71"].tx.onPrimary) > rare/3) {
			t.Errorf("%s: %d findings and %d sessions are in memory, or a large transaction", name, len(w.findings), len(w.sessions))
		}
		var out strings.Builder
		must.OK(t, w.report(&out, false))
		sum := w.dropped
		for _, f := range w.findings {
			sum += f.Count
		}
		if sum != rare+frequent || w.findings[0].Count != frequent {
			t.Errorf("%s: %d executions with %+v first, want %d with the late statement first", name, sum, w.findings[0], rare+frequent)
		}
		if got := out.String(); strings.Count(got, "\n") > maxRows+10 || strings.Count(got, "Left out") != 2 {
			t.Errorf("%s: %d lines, want about %d and two that say what was left out", name, strings.Count(got, "\n"), maxRows)
		}
	}
}

func TestAPartialLogGetsANote(t *testing.T) {
	tier.Quick(t)
	const slow = "[70] LOG:  duration: 250.100 ms  statement: SELECT 1\n"
	read, write := logOf("SELECT 1"), logOf("DELETE FROM t")
	for name, tt := range map[string]struct{ log, want string }{
		"slow":                     {slow + slow, "only slow statements: the shortest duration is 250 ms"},
		"slow, and all writes":     {slow + write, "only slow statements"},
		"writes":                   {write + logOf("CREATE TABLE u ()"), "only writes"},
		"all durations":            {slow + "[70] LOG:  duration: 0.100 ms  statement: SELECT 1\n", ""},
		"all statements":           {slow + read + write, ""},
		"pg_stat_statements":       {"calls,query\n5,DELETE FROM t\n", ""},
		"German":                   {read + "[71] LOG:  Anweisung: SELECT 1\n[71] LOG:  Dauer: 0.1 ms  Ausführen <unnamed>: SELECT 1\n", "not in English are not counted: 2."},
		"French":                   {read + "[71] LOG:  durée : 0.1 ms, instruction : SELECT 1\n", "not in English are not counted: 1."},
		"Russian":                  {read + "[71] СООБЩЕНИЕ:  оператор: SELECT 1\n\tFOR UPDATE\n", "not in English are not counted: 1."},
		"German, but no statement": {read + "[71] LOG:  Checkpoint beginnt: time\n", ""},
	} {
		notes := strings.Join(reportOf(t, tt.log).Notes, "\n")
		if !strings.Contains(notes, tt.want) || (tt.want == "") != (notes == "") || !strings.Contains(routeLog(t, tt.log), notes) {
			t.Errorf("%s: notes %q, want %q, also in the text", name, notes, tt.want)
		}
	}
}

func TestTheStateOfASessionDecidesWhereReadsRun(t *testing.T) {
	tier.Quick(t)
	for statements, want := range map[string]int{
		"BEGIN; COMMIT AND CHAIN; SELECT 1; ROLLBACK AND CHAIN; SELECT 2; COMMIT AND NO CHAIN; SELECT 3": 1,
		"BEGIN READ ONLY; COMMIT AND CHAIN; SELECT 1; END":                                               1,
		"CREATE TEMP TABLE Cart (a int); SELECT * FROM cart; TABLE \"cart\"; SELECT 'cart' FROM s.cart":  1,
		"BEGIN; CREATE TEMP TABLE c (a int) ON COMMIT DROP; COMMIT AND CHAIN; END; SELECT 1":             1,
		"SELECT 1 INTO TEMPORARY c; SELECT * FROM t, c; DROP TABLE c; SELECT * FROM c":                   1,
		"CREATE TABLE pg_temp.c (); BEGIN READ ONLY; TABLE c; END; DISCARD ALL; TABLE c":                 1,
		"CREATE OR REPLACE TEMP VIEW \"V\" AS SELECT 1; TABLE \"V\"; TABLE v":                            1,
	} {
		if r := reportOf(t, logOf(strings.Split(statements, "; ")...)); r.Replica != want {
			t.Errorf("%s: %d on replicas, want %d", statements, r.Replica, want)
		}
	}
	if r := reportOf(t, logOf("CREATE TEMP TABLE c ()")+"[71] LOG:  statement: TABLE c\n"); r.Replica != 1 {
		t.Error("a temporary table counts for another session")
	}
}
