package router_test

import (
	"slices"
	"testing"

	"github.com/heliosdb/helios/router"
)

func function(schema, name, definition string) router.Object {
	return router.Object{Name: router.Name{Kind: router.FunctionName, Text: name}, Schema: schema, Definition: definition}
}

func volatile(schema, name string) router.Object {
	o := function(schema, name, "")
	o.Volatile = true
	return o
}

func view(schema, name, definition string) router.Object {
	return router.Object{Name: router.Name{Kind: router.RelationName, Text: name}, Schema: schema, Definition: definition}
}

func operator(name, definition string) router.Object {
	return router.Object{Name: router.Name{Kind: router.OperatorName, Text: name}, Schema: "public", Definition: definition}
}

// database is a catalog with functions, views and operators.
var database = []router.Object{
	function("app", "price", "(i integer) RETURNS integer LANGUAGE sql STABLE AS $f$ SELECT lower('a') IS NULL $f$"),
	function("app", "cost", ""),
	volatile("public", "cost"),
	volatile("app", "audit"),
	function("app", "Mixed Case", ""),
	function("app", "locks", `() AS $$ EXECUTE 'SELECT "pg_advisory_xact_lock"(1)' $$`),
	function("app", "tenant", "SELECT current_setting('app.tenant')"),
	function("app", "python", `plpy.execute("select app.audit()") # don't`),
	function("app", "reader", "SELECT count(*) FROM app.plain JOIN app.logged USING (id)"),
	function("app", "even", "SELECT app.odd($1 - 1)"),
	function("app", "odd", "SELECT app.even($1 - 1)"),
	function("app", "seeds", "SELECT setseed(0)"),
	function("app", "numbers", "SELECT nextval('s')"),
	view("app", "logged", "SELECT t.id, app.audit() FROM app.t"),
	view("app", "outermost", "SELECT logged.id FROM (app.t JOIN app.logged ON (true))"),
	view("app", "plain", "SELECT t.id, random(), now() FROM app.t"),
	view("app", "sessions", "SELECT pid FROM pg_stat_activity"),
	view("app", "share", "SELECT app.audit()"),
	view("app", "money_type", "CHECK (app.audit() > 0)"),
	operator("===", "app.audit()"),
	operator("<#>", "int4eq()"),
	{Name: router.Name{Kind: router.RelationName, Text: "counter"}, Schema: "app", PerNode: true},
}

// inquire completes an inquiry with the objects of database. It returns the result.
func inquire(base *router.Catalog, names []router.Name) *router.Catalog {
	inquiry := base.Inquire(names)
	for names := inquiry.Next(); len(names) > 0; names = inquiry.Next() {
		for _, o := range database {
			if slices.Contains(names, o.Name) {
				inquiry.Add(o)
			}
		}
	}
	return inquiry.Catalog()
}

// learn returns the class of sql after the names in it were looked up in database.
func learn(base *router.Catalog, sql string) *router.Statement {
	return inquire(base, base.Classify(sql).TakeUnknown()).Classify(sql)
}

// Only a read may be treated as one: see Statement.ByCatalog.
func TestAWriteIsNoReadByCatalog(t *testing.T) {
	base := router.NewCatalog(nil, nil)
	for sql, want := range map[string]bool{
		"SELECT price(1)":          true,
		"SELECT price(1), audit()": false,
		"SELECT audit(), price(1)": false,
	} {
		if got := learn(base, sql).ByCatalog; got != want {
			t.Errorf("%s: ByCatalog = %v, want %v", sql, got, want)
		}
	}
}

func TestTheCatalogDecides(t *testing.T) {
	base := router.NewCatalog(nil, nil)
	for sql, want := range map[string]string{
		"SELECT app.price(1)":                          "read: its functions only read",
		"SELECT PRICE(1), lower('A')":                  "read: its functions only read",
		"SELECT app.audit()":                           "write: function audit is volatile",
		"SELECT price(1), audit()":                     "write: function audit is volatile",
		"SELECT app.cost(1)":                           "read: its functions only read",
		"SELECT cost(1)":                               "write: function cost is volatile",
		"SELECT other.cost(1)":                         "write: function other.cost is not known",
		"SELECT missing()":                             "write: function missing is not known",
		`SELECT "Mixed Case"()`:                        "read: its functions only read",
		"SELECT locks()":                               "write: function locks uses pg_advisory_xact_lock",
		"SELECT tenant()":                              "read: its functions only read",
		"SELECT python()":                              "write: function python uses audit",
		"SELECT reader()":                              "write: function reader uses logged",
		"SELECT even(2)":                               "read: its functions only read",
		"SELECT seeds()":                               "write: function seeds uses setseed",
		"SELECT numbers()":                             "write: function numbers uses nextval",
		"SELECT * FROM logged":                         "write: relation logged uses audit",
		`SELECT * FROM "app"."logged" l`:               "write: relation logged uses audit",
		"TABLE app.logged":                             "write: relation logged uses audit",
		"SELECT * FROM t, logged WHERE true":           "write: relation logged uses audit",
		"SELECT * FROM (t JOIN logged USING (id))":     "write: relation logged uses audit",
		"SELECT * FROM ONLY outermost":                 "write: relation outermost uses logged",
		"SELECT (SELECT max(id) FROM t JOIN outermost": "write: unbalanced parentheses",
		"SELECT * FROM share":                          "write: relation share uses audit",
		"SELECT logged FROM t ORDER BY a, logged":      "read: pure read",
		"SELECT * FROM plain":                          "read: pure read",
		"SELECT * FROM sessions":                       "primary read: relation sessions uses pg_stat_activity",
		"SELECT * FROM counter":                        "primary read: relation counter: a standby is up to 32 values ahead",
		"SELECT $1::app.money_type":                    "write: relation money_type uses audit",
		"SELECT CAST(a AS money_type) FROM t":          "write: relation money_type uses audit",
		"SELECT a AS money_type FROM t":                "read: pure read",
		"SELECT 1 === 2":                               "write: operator === uses audit",
		"SELECT 1 OPERATOR(public.===) 2":              "write: operator === uses audit",
		"SELECT 1 <#> 2, a=-1":                         "read: pure read",
		"SELECT price(1) FROM pg_locks":                "primary read: pg_locks: each server has its own locks",
		"UPDATE t SET a = price(1)":                    "write: UPDATE",
		"SELECT price(1) FOR UPDATE":                   "write: FOR UPDATE",
		"SELECT price(1); SELECT audit()":              "utility: several statements: function audit is volatile",
	} {
		got := learn(base, sql)
		if text := got.Class.String() + ": " + got.Reason; text != want {
			t.Errorf("%s is %q, want %q", sql, text, want)
		}
		if names := got.TakeUnknown(); names != nil {
			t.Errorf("%s: the catalog does not know %v after it was asked", sql, names)
		}
	}
}

func TestConfiguredFunctionsOverrideTheCatalog(t *testing.T) {
	base := router.NewCatalog([]string{"Audit", "other.cost"}, []string{"app.price", "log"})
	for sql, want := range map[string]router.Class{
		"SELECT audit()":       router.Read,
		"SELECT app.audit()":   router.Read,
		"SELECT other.cost(1)": router.Read,
		"SELECT price(1)":      router.Write, // it may mean app.price
		"SELECT app.price(1)":  router.Write,
		"SELECT log($1)":       router.Write, // although pg_catalog has a function with this name
	} {
		if got := base.Classify(sql); got.Class != want || got.TakeUnknown() != nil {
			t.Errorf("%s is a %v (%s), want %v without a query to the database", sql, got.Class, got.Reason, want)
		}
	}
	for _, sql := range []string{"SELECT * FROM logged", "SELECT python()"} {
		if got := learn(base, sql); got.Class != router.Read {
			t.Errorf("%s is a %v (%s), want read, because audit is configured as reading", sql, got.Class, got.Reason)
		}
	}
}

func TestDoubtKeepsWhatWrites(t *testing.T) {
	var names []router.Name
	for _, o := range database {
		names = append(names, o.Name)
	}
	known := inquire(router.NewCatalog(nil, nil), names)
	doubtful := known.Doubt()
	if known.Equal(doubtful) || !known.Equal(inquire(known, names)) {
		t.Error("Equal does not compare what the catalogs know")
	}
	for sql, want := range map[string]string{
		"SELECT price(1)":      "function price is not known",
		"SELECT audit()":       "function audit is volatile",
		"SELECT * FROM logged": "relation logged uses audit",
	} {
		if got := doubtful.Classify(sql); got.Class != router.Write || got.Reason != want {
			t.Errorf("%s is a %v (%s), want write: %s", sql, got.Class, got.Reason, want)
		}
	}
}

func TestCachedStatementsFollowTheCatalog(t *testing.T) {
	c := router.NewCache(16)
	base := router.NewCatalog(nil, nil)
	c.Use(base)
	const sql = "SELECT price(1)"
	before := c.Get(sql)
	names := before.TakeUnknown()
	if before.Class != router.Write || len(names) != 1 || c.Get(sql).TakeUnknown() != nil {
		t.Errorf("before the catalog is known: %v, unknown names %v; want write, and one name, once", before.Class, names)
	}
	before.Learn()
	c.Use(inquire(base, names))
	after := c.Get(sql)
	if after.Class != router.Read || !after.ByCatalog || !after.Learned() || c.Get(sql) != after || c.Len() != 1 {
		t.Errorf("with the catalog: %+v, want a read that a standby has refused", after)
	}
}

func TestDeepInquiriesEnd(t *testing.T) {
	base := router.NewCatalog(nil, nil)
	inquiry := base.Inquire([]router.Name{{Kind: router.FunctionName, Text: "f"}})
	queries := 0
	for names := inquiry.Next(); len(names) > 0; names = inquiry.Next() {
		queries++
		for _, name := range names {
			inquiry.Add(function("app", name.Text, name.Text+"a() "+name.Text+"b()"))
		}
	}
	if got := inquiry.Catalog().Classify("SELECT f()"); got.Class != router.Write {
		t.Errorf("after %d queries f is a %v, want write: it calls more functions than the inquiry follows", queries, got.Class)
	}
}

// FuzzDefinitions checks that a call is found wherever it stands in a definition.
func FuzzDefinitions(f *testing.F) {
	for _, text := range []string{"SELECT '", "$$ BEGIN ", `"`, "-- ", "/*", "E'\\", "# don't ", "a.", "::", "é", "x=-"} {
		f.Add(text, text)
	}
	f.Fuzz(func(t *testing.T, before, after string) {
		name := router.Name{Kind: router.FunctionName, Text: "f"}
		inquiry := router.NewCatalog(nil, nil).Inquire([]router.Name{name})
		inquiry.Next()
		inquiry.Add(function("app", "f", before+" pg_advisory_lock (1)"+after))
		if got := inquiry.Catalog().Classify("SELECT f()"); got.Class != router.Write {
			t.Errorf("f is a %v although it takes an advisory lock between %q and %q", got.Class, before, after)
		}
	})
}
