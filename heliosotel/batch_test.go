package heliosotel_test

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/heliospgx"
)

func TestSpansOfBatchesFollowTheConventions(t *testing.T) {
	type statement = pgx.QueuedQuery
	insert := statement{SQL: "INSERT INTO t VALUES ($1, $2)", Arguments: []any{1, 2}}
	update := statement{SQL: "UPDATE t SET y = $2 WHERE x = $1", Arguments: []any{1, 2}}
	for name, tt := range map[string]struct {
		batch               []statement
		size, summary, text string
	}{
		"one statement":    {[]statement{update}, "", "UPDATE t", update.SQL},
		"one text":         {[]statement{insert, insert, insert}, "3", "BATCH INSERT t", insert.SQL},
		"one summary":      {[]statement{update, {SQL: "UPDATE t SET y = 'secret'"}}, "2", "BATCH UPDATE t", update.SQL + "; UPDATE t SET y = $1"},
		"other constants":  {[]statement{{SQL: "DELETE FROM t WHERE x = 1"}, {SQL: "DELETE FROM t WHERE x = 2"}}, "2", "BATCH DELETE t", "DELETE FROM t WHERE x = $1"},
		"other commands":   {[]statement{insert, update, insert}, "3", "BATCH", insert.SQL + "; " + update.SQL + "; " + insert.SQL},
		"a missing quote":  {[]statement{{SQL: "SELECT 'a"}, {SQL: "SELECT 'secret'"}}, "2", "BATCH SELECT", "SELECT …; SELECT $1"},
		"a very long text": {slices.Repeat([]statement{insert, update}, 300), "600", "BATCH", strings.Repeat(insert.SQL+"; "+update.SQL+"; ", 252) + insert.SQL + "; …"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, "failover_wait=0")
			pool, err := heliospgx.FromDB(l.db)
			if err != nil {
				t.Fatal(err)
			}
			var batch pgx.Batch
			for _, s := range tt.batch {
				batch.Queue(s.SQL, s.Arguments...)
			}
			pool.SendBatch(t.Context(), &batch).Close() // a batch that fails has a span too
			span, got := l.only(t)
			if got["db.operation.batch.size"] != tt.size || got["db.query.summary"] != tt.summary || span.Name() != tt.summary || got["db.query.text"] != tt.text {
				t.Errorf("span %q has %v, want size %q, summary %q and text %q", span.Name(), got, tt.size, tt.summary, tt.text)
			}
		})
	}
}

func TestTheNamespaceHasTheFirstSchemaOfTheSearchPath(t *testing.T) {
	for _, tt := range []struct{ key, value, want string }{
		{"search_path", "tenant7", "shop|tenant7"},
		{"search_path", " Sales , public", "shop|Sales"},
		{"search_path", `"a,""b""",public`, `shop|a,"b"`},
		{"search_path", `"$user", public`, "shop|app"},
		{"search_path", `""`, "shop"},
		{"options", "-c work_mem=1MB -c search_path=a,b", "shop|a"},
		{"options", `-csearch_path=a --search-path=b\ ,c`, "shop|b"},
		{"options", "-c work_mem=1MB", "shop"},
	} {
		l := newLab(t, tt.key+"="+strings.ReplaceAll(url.QueryEscape(tt.value), "+", "%20"))
		l.read(t, t.Context())
		if _, got := l.only(t); got["db.namespace"] != tt.want {
			t.Errorf("with %s=%s, db.namespace = %q, want %q", tt.key, tt.value, got["db.namespace"], tt.want)
		}
	}
}
