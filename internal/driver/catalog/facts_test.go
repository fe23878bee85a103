package catalog

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/heliosdb/helios/router"
)

// A database has the objects that the query would answer with.
type database map[key]*object

func named(k router.NameKind, text string) name {
	return name{Reference: router.Reference{Name: router.Name{Kind: k, Text: text}}}
}

func target(text string, events router.Events) name {
	n := named(router.RelationName, text)
	n.events = events
	return n
}

// addRelation adds a relation and its name.
func (d database) addRelation(oid uint32, text, flags string, onUse, onChange links) {
	d[keyOf(named(router.RelationName, text))] = &object{stamp: "1", onUse: links{relations: []uint32{oid}}}
	d[key{kind: relation, oid: oid}] = &object{stamp: "1", schema: "public", name: text, flags: flags, onUse: onUse, onChange: onChange}
}

// addFunction adds a function and its name. A function with a low OID is built in.
func (d database) addFunction(oid uint32, text, flags, language, body string) {
	o := &object{stamp: "1", schema: "public", name: text, flags: flags, language: language}
	if oid < firstUserOID {
		o.schema = "pg_catalog"
	}
	o.uses, o.opaque = router.Uses(body)
	d[keyOf(named(router.FunctionName, text))] = &object{stamp: "1", onUse: links{functions: []uint32{oid}}}
	d[key{kind: function, oid: oid}] = o
}

func newGraph(objects database) *graph {
	fetched := map[key]bool{}
	for k := range objects {
		fetched[k] = true
	}
	return &graph{
		objects: objects, fetched: fetched, functions: router.NewCatalog([]string{"vouched"}, []string{"suspect"}),
		needed: map[key]bool{}, missing: map[key]bool{},
	}
}

// fact returns the fact of n. It fetches the objects in rounds, as the follower does.
func (d database) fact(n name) router.Fact {
	g := newGraph(database{})
	for {
		if f, _, complete := g.fact(n); complete {
			return f
		}
		for k := range g.missing {
			g.objects[k], g.fetched[k] = cmp.Or(d[k], &object{}), true
		}
		clear(g.missing)
	}
}

func shop() database {
	const orders, audit, events = 20001, 20002, 20003
	oids := func(list ...uint32) []uint32 { return list }
	d := database{}
	d.addRelation(orders, "orders", "r", links{}, links{})
	d.addRelation(audit, "audit", "r", links{}, links{})
	d.addRelation(events, "events", "p", links{children: oids(20004)}, links{})
	d.addRelation(20004, "events_may", "r", links{parents: oids(events)}, links{})
	d.addRelation(20005, "open_orders", "v", links{relations: oids(orders)}, links{})
	d.addRelation(20006, "locked_orders", "v", links{relations: oids(orders), locks: true}, links{})
	d.addRelation(20007, "scratch", "r"+flagUnlogged, links{}, links{})
	d.addRelation(20008, "scratch_view", "v", links{relations: oids(20007)}, links{})
	d.addRelation(20009, "ids", "S", links{}, links{})
	d.addRelation(20010, "remote", "f", links{}, links{})
	d.addRelation(20011, "audited", "r", links{}, links{functions: oids(30003)})
	d.addRelation(20012, "parents", "r", links{}, links{relations: oids(orders)})
	d.addRelation(20013, "orphan", "v", links{relations: oids(29999)}, links{})
	d.addRelation(20014, "own_parent", "r", links{parents: oids(20014)}, links{})
	d.addRelation(20015, "checked", "r", links{implied: oids(30011)}, links{})
	d.addRelation(20016, "checked_by_query", "r", links{implied: oids(30012)}, links{})
	d.addRelation(1259, "pg_class", "r", links{}, links{})

	d.addFunction(30001, "total", "s", "sql", "SELECT 1 FROM orders")
	d.addFunction(30002, "roll", "v", "sql", "SELECT 1")
	d.addFunction(30003, "note", "v", "plpgsql", "BEGIN INSERT INTO audit VALUES (1); END")
	d.addFunction(30004, "liar", "s", "sql", "DELETE FROM audit")
	d.addFunction(30005, "dynamic", "s", "plpgsql", "BEGIN EXECUTE 'SELECT 1'; END")
	d.addFunction(30006, "snake", "i", "plpython3u", "")
	d.addFunction(30007, "digest", "i", "c", "")
	d.addFunction(30008, "peek", "s", "c", "")
	d.addFunction(30009, "vouched", "v", "c", "")
	d.addFunction(30010, "suspect", "i", "sql", "SELECT 1")
	d.addFunction(30011, "is_valid", "v", "sql", "SELECT true")
	d.addFunction(30012, "is_known", "v", "sql", "SELECT true FROM orders")
	d.addFunction(30013, "again", "i", "sql", "SELECT again()")
	d.addFunction(30014, "outer_roll", "s", "sql", "SELECT roll()")
	d.addFunction(9001, "asks_the_server", "s", "internal", "")
	return d
}

// describe returns a footprint as text.
func describe(f router.Footprint) string {
	tables := func(t router.Tables) string {
		if t.Generation != generation {
			return "all"
		}
		return fmt.Sprint(t.OIDs)
	}
	text := "reads " + tables(f.Reads) + " writes " + tables(f.Writes)
	if f.Reveals {
		text += " reveals"
	}
	if f.Derived {
		text += " derived"
	}
	if f.Sets {
		text += " sets"
	}
	return text
}

func TestWhatAQueryWithANameDoes(t *testing.T) {
	const rel, fn = router.RelationName, router.FunctionName
	const anything = "reads all writes all reveals derived sets"
	for what, tt := range map[string]struct {
		name        name
		class       router.Class
		reason, use string
	}{
		"table":                        {named(rel, "orders"), router.Read, "", "reads [20001] writes []"},
		"partition":                    {named(rel, "events_may"), router.Read, "", "reads [20003] writes []"},
		"view":                         {named(rel, "open_orders"), router.Read, "", "reads [20001 20005] writes [] derived"},
		"view that locks rows":         {named(rel, "locked_orders"), router.Write, "relation locked_orders locks or changes rows", "reads [20001 20006] writes [] derived"},
		"unlogged table":               {named(rel, "scratch"), router.PrimaryRead, "relation scratch is unlogged or temporary: a standby cannot read it", "reads [20007] writes []"},
		"view of an unlogged table":    {named(rel, "scratch_view"), router.PrimaryRead, "relation scratch is unlogged or temporary: a standby cannot read it (through relation scratch_view)", "reads [20007 20008] writes [] derived"},
		"sequence":                     {named(rel, "ids"), router.PrimaryRead, "relation ids: a standby is up to 32 values ahead", "reads [20009] writes []"},
		"foreign table":                {named(rel, "remote"), router.PrimaryRead, "relation remote is a foreign table: its files and connections may differ between servers", "reads all writes [] reveals"},
		"table of the system":          {named(rel, "pg_class"), router.Read, "", "reads all writes [] reveals"},
		"table with a trigger":         {named(rel, "audited"), router.Read, "", "reads [20011] writes []"},
		"view of a dropped table":      {named(rel, "orphan"), router.Write, "relation orphan was dropped during its look-up", anything},
		"cycle of inheritance":         {named(rel, "own_parent"), router.Write, "relation own_parent inherits too deeply (through " + strings.Repeat("relation own_parent, ", 3) + "…, relation own_parent)", "reads all writes all reveals sets"},
		"volatile check":               {named(rel, "checked"), router.Read, "", "reads [20015] writes [] derived"},
		"volatile check with a query":  {named(rel, "checked_by_query"), router.Write, "relation orders is read by a volatile function (through relation checked_by_query, function is_known)", "reads [20001 20016] writes [] reveals derived"},
		"stable function":              {named(fn, "total"), router.Read, "", "reads [20001] writes [] reveals derived"},
		"volatile function":            {named(fn, "roll"), router.Write, "function roll is volatile", "reads [] writes [] derived"},
		"call of a volatile function":  {named(fn, "outer_roll"), router.Write, "function roll is volatile (through function outer_roll)", "reads [] writes [] derived"},
		"stable function that writes":  {named(fn, "liar"), router.Write, "function liar changes rows", "reads [20002] writes [20002] derived"},
		"dynamic SQL":                  {named(fn, "dynamic"), router.Write, "function dynamic uses EXECUTE", anything},
		"other language":               {named(fn, "snake"), router.Write, "function snake is written in plpython3u", anything},
		"immutable function in C":      {named(fn, "digest"), router.Read, "", "reads [] writes [] derived"},
		"stable function in C":         {named(fn, "peek"), router.Read, "", "reads all writes [] reveals derived"},
		"function in read_functions":   {named(fn, "vouched"), router.Read, "", "reads all writes all reveals derived"},
		"function in write_functions":  {named(fn, "suspect"), router.Write, "function suspect is in write_functions", anything},
		"recursive function":           {named(fn, "again"), router.Read, "", "reads [] writes [] derived"},
		"unknown function of a server": {named(fn, "asks_the_server"), router.Write, "function asks_the_server may ask about the server", "reads all writes [] reveals"},
	} {
		f := shop().fact(tt.name)
		if !f.Exists || f.Class != tt.class || f.Reason != tt.reason {
			t.Errorf("%s: exists %v, class %v, reason %q, want true, %v, %q", what, f.Exists, f.Class, f.Reason, tt.class, tt.reason)
		}
		if got := describe(f.Use); got != tt.use {
			t.Errorf("%s: a query %s, want: %s", what, got, tt.use)
		}
	}
}

func TestWhatAWriteToARelationDoes(t *testing.T) {
	for what, tt := range map[string]struct{ target, want string }{
		"table":                    {"orders", "reads [20001] writes [20001]"},
		"partitioned table":        {"events", "reads [20003] writes [20003]"},
		"partition":                {"events_may", "reads [20003] writes [20003]"},
		"view":                     {"open_orders", "reads [20001 20005] writes [20001 20005] reveals derived"},
		"trigger":                  {"audited", "reads [20002 20011] writes [20002 20011] derived"},
		"action of a foreign key":  {"parents", "reads [20001 20012] writes [20001 20012]"},
		"foreign table":            {"remote", "reads all writes all reveals"},
		"table that may come soon": {"absent", "reads all writes all reveals"},
	} {
		if got := describe(shop().fact(target(tt.target, allEvents)).Change); got != tt.want {
			t.Errorf("%s: a write to %s %s, want: %s", what, tt.target, got, tt.want)
		}
	}
}

func TestANameWithoutObjectsDoesNotExist(t *testing.T) {
	if f := shop().fact(named(router.FunctionName, "absent")); f.Exists {
		t.Errorf("fact(absent) = %+v, want that it does not exist", f)
	}
}

func TestAFactIsIncompleteWhileAnObjectIsMissing(t *testing.T) {
	for what, tt := range map[string]struct {
		relation string
		missing  key
	}{
		"the table of a view":       {"open_orders", key{kind: relation, oid: 20001}},
		"the parent of a partition": {"events_may", key{kind: relation, oid: 20003}},
		"the function of a trigger": {"audited", key{kind: function, oid: 30003}},
	} {
		g := newGraph(shop())
		delete(g.objects, tt.missing)
		_, _, complete := g.fact(target(tt.relation, allEvents))
		if want := map[key]bool{tt.missing: true}; complete || !maps.Equal(g.missing, want) {
			t.Errorf("without %s: complete %v, missing %v, want false, %v", what, complete, g.missing, want)
		}
	}
}

func TestNamesBeyondTheLimitOfObjectsAreUnknownCode(t *testing.T) {
	g := newGraph(database{})
	for oid := range uint32(maxObjects) {
		g.objects[key{kind: dataType, oid: firstUserOID + oid}] = &object{}
	}
	f, _, complete := g.fact(named(router.RelationName, "orders"))
	if got, want := describe(f.Use), "reads all writes all reveals sets"; !complete || f.Class != router.Write || got != want {
		t.Errorf("complete %v, class %v, %s, want true, %v, %s", complete, f.Class, got, router.Write, want)
	}
}

func TestAWriteSetsOffOnlyTheTriggersOfItsKind(t *testing.T) {
	// The values of tgtype are those of AFTER triggers for each row.
	const onInsert, onDelete, onUpdate = "/5", "/9", "/17"
	d := shop()
	add := func(oid uint32, text, flags, onUse, onChange string) {
		d.addRelation(oid, text, flags, readLinks(onUse), readLinks(onChange))
	}
	add(21000, "users", "r", "", ":deletes 21001"+onDelete+" :updates 21002"+onDelete)
	add(21001, "feeds", "r", "", ":deletes 21003"+onDelete+" :updates 21004"+onUpdate)
	add(21002, "notes", "r", "", ":deletes 21005"+onDelete+" :updates 21006"+onUpdate)
	for oid := range uint32(4) {
		add(21003+oid, fmt.Sprint("leaf", oid), "r", "", "")
	}
	add(21010, "logged", "r", "", ":fires 30003"+onInsert)
	add(21011, "feed_view", "v", ":relid 21001", "")
	add(21012, "parted", "p", ":child 21013", "")
	add(21013, "part", "r", ":parent 21012", ":deletes 21003"+onDelete)
	add(21014, "ruled", "r", "", ":commandType 3 :relid 21001")
	d.addFunction(31000, "touch", "v", "plpgsql", "BEGIN UPDATE feeds SET n = 1; END")
	facts := router.NewCatalog(nil, nil).WithUses(generation, func(u router.Use) (router.Fact, bool) {
		return d.fact(name{Reference: u.Reference, events: u.Events}), true
	})
	for sql, want := range map[string]string{
		"UPDATE users SET n = 1":                                           "[21000]",
		"INSERT INTO users VALUES (1)":                                     "[21000]",
		"DELETE FROM users":                                                "[21000 21001 21002 21003 21006]",
		"UPDATE feeds SET n = 1":                                           "[21001 21004]",
		"INSERT INTO feeds VALUES (1) ON CONFLICT DO NOTHING":              "[21001]",
		"INSERT INTO feeds VALUES (1) ON CONFLICT (n) DO UPDATE SET n = 2": "[21001 21004]",
		"MERGE INTO feeds USING orders ON true WHEN MATCHED THEN DELETE":   "[21001 21003 21004]",
		"WITH d AS (DELETE FROM feeds) UPDATE feeds SET n = 1":             "[21001 21003 21004]",
		"UPDATE feeds FOR PORTION OF valid FROM 1 TO 2 SET n = 1":          "[21001 21003 21004]",
		"INSERT INTO logged VALUES (1)":                                    "[20002 21010]",
		"DELETE FROM logged":                                               "[21010]",
		"DELETE FROM feed_view":                                            "[21001 21003 21011]",
		"INSERT INTO parted VALUES (1)":                                    "[21012]",
		"UPDATE parted SET n = 1":                                          "[21003 21012]",
		"INSERT INTO ruled VALUES (1)":                                     "[21001 21003 21004 21014]",
		"SELECT touch()":                                                   "[21001 21004]",
	} {
		if writes := facts.Classify(sql).Footprint.Writes; writes.Generation == 0 || fmt.Sprint(writes.OIDs) != want {
			t.Errorf("%s writes %v, want %s", sql, writes, want)
		}
	}
}
