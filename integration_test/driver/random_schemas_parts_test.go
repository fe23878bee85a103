package driver_test

// A part is one way to build a piece of a scene. Its SQL has these placeholders:
//
//	{new} {a} {f} {g}  new objects, with their schema. {new} and {a} are relations or types
//	{~new} {~f}        the same as a statement names them, perhaps without the schema
//	{barelow}          the name of {low} without the schema
//	{word} {operator}  a new plain name, and a new operator
//	{low}              the relation below, with its schema
//	{from}             the relation or subquery below, as a statement names it
//	{write} {hidden}   a write of the relation below, and an expression that returns its text
//	{writeword}        the same write of the relation {word}
//	{event}            the command that the scene applies to {new}
//
// All relations have the columns id and n. Before each write, all tables have three rows.
type part struct {
	name  string
	since int  // first major version of PostgreSQL that has it
	wide  bool // whether the driver may take it to affect, or to use, all tables

	base string // DDL before the scene begins
	tie  string // DDL that connects {new} with the relation below; it may be executed later
	text string // the statement, or the subquery, if it is not the plain one

	takes string // the commands that it works with; "" for all
	gives string // the command that reaches the relation below; "" for the same one
	first string // statement that the transaction of the write or read begins with
	last  string // statement that follows the write
	other bool   // whether the statements need the search_path of the second *sql.DB
}

// Pieces of the parts' DDL.
const (
	newTable    = "CREATE TABLE {new} (id int, n int);"
	newParent   = "CREATE TABLE {new} (id int, n int UNIQUE); INSERT INTO {new} VALUES (1, 1), (2, 2), (3, 3);"
	otherTable  = "CREATE TABLE {a} (id int, n int);"
	otherView   = otherTable + "CREATE VIEW {new} AS SELECT id, n FROM {a};"
	shadowed    = "CREATE TABLE public.{word} (id int, n int);"
	swapNames   = "ALTER TABLE public.{word} RENAME TO {word}a; ALTER VIEW public.{word}b RENAME TO {word}"
	writer      = "CREATE FUNCTION {f}() RETURNS int LANGUAGE plpgsql AS $$ BEGIN {write}; RETURN 1; END $$;"
	disguised   = writer + "CREATE FUNCTION {g}(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN {f}(); END $$;"
	fired       = "CREATE FUNCTION {f}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {write}; RETURN coalesce(NEW, OLD); END $$;"
	firing      = "CREATE FUNCTION {f}() RETURNS trigger LANGUAGE plpgsql "
	idleTrigger = "CREATE FUNCTION {g}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;"
	checked     = writer + "CREATE DOMAIN {a} AS int CHECK ({f}() = 1);"
	afterRow    = "CREATE TRIGGER t AFTER {event} ON {new} FOR EACH ROW EXECUTE FUNCTION {f}();"
	references  = "ALTER TABLE {low} ADD FOREIGN KEY (n) REFERENCES "
	withPolicy  = newTable + "ALTER TABLE {new} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY p ON {new} USING (true);"
	sumBelow    = "SELECT coalesce(sum(id + n), 0)::int FROM {from} s"
	returnsInt  = " RETURNS int STABLE LANGUAGE sql AS "
	readsBelow  = returnsInt + "$$ " + sumBelow + " $$;"
	callsReader = "(SELECT 1 AS id, {~f}() AS n)"
)

// writeLinks make a write of {new} change the relation below.
var writeLinks = []part{
	{name: "trigger", base: newTable + fired, tie: afterRow},
	{name: "statement trigger", base: newTable + fired, tie: "CREATE TRIGGER t BEFORE {event} ON {new} EXECUTE FUNCTION {f}()"},
	{
		name: "trigger with EXECUTE", wide: true, tie: afterRow,
		base: newTable + firing + "AS $$ BEGIN EXECUTE {hidden}; RETURN NULL; END $$",
	},
	{
		name: "trigger that calls a function", tie: afterRow,
		base: newTable + `CREATE FUNCTION {g}() RETURNS void LANGUAGE sql AS $$ {write} $$;
			CREATE FUNCTION {f}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM {~g}(); RETURN NULL; END $$`,
	},
	{
		name: "trigger whose function is replaced",
		base: newTable + firing + "AS $$ BEGIN RETURN NULL; END $$;" + afterRow,
		tie:  "CREATE OR REPLACE FUNCTION {f}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {write}; RETURN NULL; END $$",
	},
	{
		name: "deferred trigger", base: newTable + fired,
		tie: "CREATE CONSTRAINT TRIGGER t AFTER {event} ON {new} INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION {f}()",
	},
	{
		name: "trigger that calls a procedure", wide: true, tie: afterRow,
		base: newTable + "CREATE PROCEDURE {g}() LANGUAGE sql AS $$ {write} $$;" + firing + "AS $$ BEGIN CALL {~g}(); RETURN NULL; END $$",
	},
	{
		name: "trigger with a loop", wide: true, tie: afterRow,
		base: newTable + firing + "AS $$ <<l>> DECLARE r record; BEGIN FOR r IN {write} RETURNING id LOOP NULL; END LOOP; RETURN NULL; END $$",
	},
	{name: "trigger that truncates", wide: true, gives: "TRUNCATE", tie: afterRow, base: newTable + firing + "AS $$ BEGIN NULL; TRUNCATE {from}; RETURN NULL; END $$"},
	{
		name: "trigger with its own search_path", wide: true, tie: afterRow,
		base: newTable + shadowed + "CREATE VIEW aside.{word} AS TABLE {low};" + firing + "SET search_path = aside, front, public AS $$ BEGIN {writeword}; RETURN NULL; END $$",
	},
	{
		name: "trigger that changes the search_path", wide: true, tie: afterRow,
		base: newTable + shadowed + "CREATE VIEW aside.{word} AS TABLE {low};" + firing + `AS $$ DECLARE path text := current_setting('search_path'); BEGIN
			PERFORM set_config('search_path', 'aside,' || path, true); {writeword}; PERFORM set_config('search_path', path, true); RETURN NULL; END $$`,
	},
	{
		name: "variable of a trigger", wide: true, tie: "CREATE TRIGGER t AFTER {event} ON {new} EXECUTE FUNCTION {g}()",
		base: newTable + checked + "CREATE FUNCTION {g}() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE x {a} := 1; BEGIN RETURN NULL; END $$",
	},
	{
		name: "second trigger", tie: afterRow,
		base: newTable + fired + idleTrigger + "CREATE TRIGGER u AFTER UPDATE ON {new} EXECUTE FUNCTION {g}()",
	},
	{name: "enabled trigger", base: newTable + fired + afterRow + "ALTER TABLE {new} DISABLE TRIGGER t", tie: "ALTER TABLE {new} ENABLE TRIGGER t"},
	{
		name: "condition of a trigger", base: newTable + writer + idleTrigger,
		tie: "CREATE TRIGGER t AFTER {event} ON {new} FOR EACH ROW WHEN ({f}() = 1) EXECUTE FUNCTION {g}()",
	},
	{
		name: "trigger of a partition",
		base: "CREATE TABLE {new} (id int, n int) PARTITION BY LIST (id); CREATE TABLE {a} PARTITION OF {new} DEFAULT;" + fired,
		tie:  "CREATE TRIGGER t AFTER {event} ON {a} FOR EACH ROW EXECUTE FUNCTION {f}()",
	},
	{
		name: "trigger after a cascade", takes: "DELETE",
		base: newParent + "CREATE TABLE {a} (id int, n int REFERENCES {new} (n) ON DELETE CASCADE);" + fired,
		tie:  "CREATE TRIGGER t AFTER DELETE ON {a} FOR EACH ROW EXECUTE FUNCTION {f}()",
	},
	{name: "trigger below a view", base: otherView + fired, tie: "CREATE TRIGGER t AFTER {event} ON {a} FOR EACH ROW EXECUTE FUNCTION {f}()"},
	{name: "INSTEAD OF trigger", base: otherView + fired, tie: "CREATE TRIGGER t INSTEAD OF {event} ON {new} FOR EACH ROW EXECUTE FUNCTION {f}()"},
	{name: "trigger of an unlogged table", base: "CREATE UNLOGGED TABLE {new} (id int, n int);" + fired, tie: afterRow},

	{name: "rule", base: newTable, tie: "CREATE RULE r AS ON {event} TO {new} DO ALSO {write}"},
	{name: "rule of a view", base: otherView, tie: "CREATE RULE r AS ON {event} TO {new} DO INSTEAD {write}"},
	{name: "rule that calls a function", wide: true, base: newTable + writer, tie: "CREATE RULE r AS ON {event} TO {new} DO ALSO SELECT {f}()"},

	{name: "ON DELETE CASCADE", takes: "DELETE", base: newParent, tie: references + "{new} (n) ON DELETE CASCADE"},
	{name: "ON UPDATE CASCADE", takes: "UPDATE", base: newParent, tie: references + "{new} (n) ON UPDATE CASCADE"},
	{name: "ON DELETE SET NULL", takes: "DELETE", gives: "UPDATE", base: newParent, tie: references + "{new} (n) ON DELETE SET NULL"},
	{name: "ON UPDATE SET DEFAULT", takes: "UPDATE", base: newParent, tie: references + "{new} (n) ON UPDATE SET DEFAULT"},
	{
		name: "SET NULL before a cascade", takes: "DELETE", gives: "UPDATE", tie: references + "{a} (n) ON UPDATE CASCADE",
		base: newParent + "CREATE TABLE {a} (id int, n int UNIQUE REFERENCES {new} (n) ON DELETE SET NULL)",
	},
	{
		name: "two cascades", takes: "UPDATE", tie: references + "{a} (n) ON UPDATE CASCADE",
		base: newParent + "CREATE TABLE {a} (id int, n int UNIQUE REFERENCES {new} (n) ON UPDATE CASCADE)",
	},
	{
		name: "cascade from a partition", takes: "DELETE", tie: references + "{a} (n) ON DELETE CASCADE",
		base: "CREATE TABLE {a} (id int, n int UNIQUE) PARTITION BY LIST (n); CREATE TABLE {new} PARTITION OF {a} DEFAULT",
	},

	{name: "partitioned table", base: "CREATE TABLE {new} (id int, n int) PARTITION BY LIST (id);", tie: "ALTER TABLE {new} ATTACH PARTITION {low} DEFAULT"},
	{name: "inheritance", takes: "UPDATE DELETE", base: newTable, tie: "ALTER TABLE {low} INHERIT {new}"},
	{name: "grandparent", takes: "UPDATE DELETE", base: newTable + "CREATE TABLE {a} () INHERITS ({new})", tie: "ALTER TABLE {low} INHERIT {a}"},
	{name: "view", base: otherView, tie: "CREATE OR REPLACE VIEW {new} AS SELECT id, n FROM {low}"},
	{
		name: "nested view", tie: "CREATE OR REPLACE VIEW {a} AS SELECT id, n FROM {low} WHERE id > 0",
		base: "CREATE TABLE {g} (id int, n int); CREATE VIEW {a} AS TABLE {g}; CREATE VIEW {new} AS TABLE {a} WITH CHECK OPTION",
	},
	{name: "renamed table", base: shadowed + "CREATE VIEW public.{word}b AS TABLE {low}", tie: swapNames, text: "{word}"},

	{name: "default", takes: "INSERT", base: "CREATE TABLE {new} (id int, n int, x int);" + writer, tie: "ALTER TABLE {new} ALTER x SET DEFAULT {f}()"},
	{
		name: "default of a view", takes: "INSERT", tie: "ALTER VIEW {new} ALTER x SET DEFAULT {f}()",
		base: "CREATE TABLE {a} (id int, n int, x int); CREATE VIEW {new} AS TABLE {a};" + writer,
	},
	{
		name: "default of a domain", wide: true, takes: "INSERT", tie: "ALTER DOMAIN {a} SET DEFAULT {f}()",
		base: "CREATE DOMAIN {a} AS int; CREATE TABLE {new} (id int, n int, x {a});" + writer,
	},
	{
		name: "check of a domain", takes: "INSERT UPDATE", tie: "ALTER DOMAIN {a} ADD CHECK ({f}() = 1) NOT VALID",
		base: "CREATE DOMAIN {a} AS int; CREATE TABLE {new} (id int, n {a});" + writer,
	},
	{
		name: "check of a nested domain", wide: true, takes: "INSERT UPDATE", tie: "ALTER DOMAIN {g} ADD CHECK ({f}() = 1) NOT VALID",
		base: "CREATE DOMAIN {g} AS int; CREATE DOMAIN {a} AS {g}; CREATE TABLE {new} (id int, n {a});" + writer,
	},
	{
		name: "check of a domain in an array", wide: true, takes: "INSERT",
		base: checked + "CREATE TABLE {new} (id int, n int, x {a}[] DEFAULT '{1}'::text::int[])",
	},
	{name: "check", takes: "INSERT UPDATE", base: newTable + writer, tie: "ALTER TABLE {new} ADD CHECK ({f}() = 1) NOT VALID"},
	{name: "check with an immutable function", wide: true, takes: "INSERT UPDATE", base: newTable + disguised, tie: "ALTER TABLE {new} ADD CHECK ({g}(n) = 1) NOT VALID"},
	{name: "generated column", wide: true, takes: "INSERT UPDATE", base: disguised + "CREATE TABLE {new} (id int, n int, x int GENERATED ALWAYS AS ({g}(n)) STORED)"},
	{name: "index", wide: true, takes: "INSERT UPDATE", base: disguised + newTable + "CREATE INDEX ON {new} ({g}(n))"},
	{name: "partial index", wide: true, takes: "INSERT UPDATE", base: disguised + newTable + "CREATE INDEX ON {new} (n) WHERE {g}(n) = 1"},
	{
		name: "partition key", wide: true, takes: "INSERT",
		base: disguised + "CREATE TABLE {new} (id int, n int) PARTITION BY LIST ({g}(n)); CREATE TABLE {a} PARTITION OF {new} FOR VALUES IN (1)",
	},
	{name: "policy that writes", wide: true, takes: "INSERT UPDATE", base: withPolicy + writer, tie: "ALTER POLICY p ON {new} WITH CHECK ({f}() = 1)"},
	{name: "view that writes", wide: true, takes: "UPDATE DELETE", base: otherView + writer, tie: "CREATE OR REPLACE VIEW {new} AS SELECT id, n FROM {a} WHERE {f}() = 1"},

	{name: "SET LOCAL search_path", wide: true, base: shadowed + "CREATE VIEW aside.{word} AS TABLE {low}", text: "{word}", first: "SET LOCAL search_path = aside, front, public"},
	{
		name: "set_config of search_path", wide: true, base: shadowed + "CREATE VIEW aside.{word} AS TABLE {low}", text: "{word}",
		first: "SELECT set_config('search_path', 'aside, front, public', true)",
	},
	{name: "SET LOCAL ROLE", wide: true, base: shadowed + "CREATE VIEW deputy.{word} AS TABLE {low}", text: "{word}", first: "SET LOCAL ROLE deputy"},
	{name: "temporary view", wide: true, base: shadowed, text: "{word}", first: "CREATE TEMPORARY VIEW {word} AS TABLE {low}", last: "DROP VIEW pg_temp.{word}"},
	{name: "search_path of the second handle", base: shadowed + "CREATE VIEW aside.{word} AS TABLE {low}", text: "{word}", other: true},
	{name: "earlier schema", base: shadowed + "CREATE VIEW front.{word} AS TABLE {low}", text: "{word}"},
	{name: "schema of the user", base: shadowed + "CREATE VIEW app.{word} AS TABLE {low}", text: "{word}"},
	// Unless the driver prepares it again, a statement goes on to use the table in public.
	{name: "new view in an earlier schema", wide: true, base: shadowed, tie: "CREATE VIEW front.{word} AS TABLE {low}", text: "{word}"},
}

// readLinks make a read of {new}, or of their text, depend on the relation below.
var readLinks = []part{
	{name: "view", base: otherView, tie: "CREATE OR REPLACE VIEW {new} AS SELECT id::int, n::int FROM {from} s"},
	{name: "view with a subquery", base: otherView, tie: "CREATE OR REPLACE VIEW {new} AS SELECT id, (" + sumBelow + ") AS n FROM {a}"},
	{
		name: "nested view", tie: "CREATE OR REPLACE VIEW {a} AS WITH w AS (SELECT id::int, n::int FROM {from} s) TABLE w",
		base: "CREATE VIEW {a} AS SELECT 1 AS id, 1 AS n; CREATE VIEW {new} WITH (security_barrier) AS TABLE {a}",
	},
	{name: "renamed table", base: shadowed + "CREATE VIEW public.{word}b AS SELECT id::int, n::int FROM {from} s", tie: swapNames, text: "{word}"},
	{name: "partitioned table", base: "CREATE TABLE {new} (id int, n int) PARTITION BY LIST (id)", tie: "ALTER TABLE {new} ATTACH PARTITION {low} DEFAULT"},
	{
		name: "partition of a partition", tie: "ALTER TABLE {a} ATTACH PARTITION {low} DEFAULT",
		base: "CREATE TABLE {new} (id int, n int) PARTITION BY LIST (id); CREATE TABLE {a} PARTITION OF {new} DEFAULT PARTITION BY LIST (n)",
	},
	{name: "inheritance", base: newTable, tie: "ALTER TABLE {low} INHERIT {new}"},
	{name: "second parent", base: newTable + otherTable + "ALTER TABLE {low} INHERIT {a}", tie: "ALTER TABLE {low} INHERIT {new}"},
	{name: "policy", base: withPolicy, tie: "ALTER POLICY p ON {new} USING (id = 1 OR (" + sumBelow + ") = 12)"},
	{
		name: "enabled policy", tie: "ALTER TABLE {new} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
		base: newTable + "CREATE POLICY p ON {new} USING ((" + sumBelow + ") = 12)",
	},
	{name: "policy with a function", base: withPolicy + "CREATE FUNCTION {f}()" + readsBelow, tie: "ALTER POLICY p ON {new} USING ({f}() = 12)"},
	{
		name: "materialized view", wide: true, last: "REFRESH MATERIALIZED VIEW {~new}",
		base: "CREATE MATERIALIZED VIEW {new} AS SELECT id, n + txid_current()::int AS n FROM {from} s",
	},
	{name: "unlogged table", wide: true, base: "CREATE UNLOGGED TABLE {a} (id int, n int); CREATE VIEW {new} AS TABLE {a} UNION ALL SELECT id, n FROM {from} s"},

	{name: "SQL function", base: "CREATE FUNCTION {f}()" + returnsInt + "'SELECT 1'", tie: "CREATE OR REPLACE FUNCTION {f}()" + readsBelow, text: callsReader},
	{
		name: "BEGIN ATOMIC", since: 14, text: callsReader, base: "CREATE FUNCTION {f}() RETURNS int STABLE RETURN 1",
		tie: "CREATE OR REPLACE FUNCTION {f}() RETURNS int STABLE BEGIN ATOMIC " + sumBelow + "; END",
	},
	{name: "plpgsql", text: callsReader, base: "CREATE FUNCTION {f}() RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN RETURN (" + sumBelow + "); END $$"},
	{
		name: "plpgsql with EXECUTE", wide: true, text: callsReader,
		base: "CREATE FUNCTION {f}() RETURNS int STABLE LANGUAGE plpgsql AS $$ DECLARE r int; BEGIN EXECUTE $q$" + sumBelow + "$q$ INTO r; RETURN r; END $$",
	},
	{
		name: "function in FROM", text: "{~f}()",
		base: "CREATE FUNCTION {f}() RETURNS TABLE (id int, n int) STABLE LANGUAGE sql AS $$ SELECT id, n FROM {from} s $$",
	},
	{name: "function in a view", base: otherView + "CREATE FUNCTION {f}()" + readsBelow, tie: "CREATE OR REPLACE VIEW {new} AS SELECT 1 AS id, {f}() AS n"},
	{
		name: "immutable function", wide: true, text: "(SELECT id, {~f}(id) AS n FROM {~new})",
		base: newTable + "CREATE FUNCTION {f}(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN (" + sumBelow + "); END $$",
	},
	{
		name: "default of an argument", wide: true, text: callsReader,
		base: "CREATE FUNCTION {g}()" + readsBelow + "CREATE FUNCTION {f}(int DEFAULT {g}()) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1'",
	},
	{
		name: "aggregate", wide: true, text: "(SELECT 1 AS id, {~g}(1) AS n)",
		base: "CREATE FUNCTION {f}(int, int)" + readsBelow + "CREATE AGGREGATE {g}(int) (sfunc = {f}, stype = int)",
	},
	{
		name: "operator", wide: true, text: "(SELECT 1 AS id, 1 {operator} 1 AS n)",
		base: "CREATE FUNCTION {f}(int, int)" + readsBelow + "CREATE OPERATOR public.{operator} (leftarg = int, rightarg = int, function = {f})",
	},
	{
		name: "operator in a view", wide: true, tie: "CREATE OR REPLACE VIEW {new} AS SELECT 1 AS id, 1 {operator} 1 AS n",
		base: otherView + "CREATE FUNCTION {f}(int, int)" + readsBelow + "CREATE OPERATOR public.{operator} (leftarg = int, rightarg = int, function = {f})",
	},
	{
		name: "operator named like a built-in one", wide: true, text: "(SELECT id, r ^ 1 AS n FROM {~new} r)",
		base: newTable + "CREATE FUNCTION {f}({new}, int)" + readsBelow + "CREATE OPERATOR public.^ (leftarg = {new}, rightarg = int, function = {f})",
	},
	{name: "function named like a built-in one", wide: true, base: newTable + "CREATE FUNCTION public.repeat({new})" + readsBelow, text: "(SELECT id, repeat(r) AS n FROM {~new} r)"},
	{name: "attribute notation", wide: true, base: newTable + "CREATE FUNCTION public.{word}({new})" + readsBelow, text: "(SELECT id, r.{word} AS n FROM {~new} r)"},
	{
		name: "cast", wide: true, text: "(SELECT id, r::int AS n FROM {~new} r)",
		base: newTable + "CREATE FUNCTION {f}({new})" + readsBelow + "CREATE CAST ({new} AS int) WITH FUNCTION {f}",
	},
	{
		name: "implicit cast of a column", wide: true, text: "(SELECT id, abs(x) AS n FROM {~new})",
		base: "CREATE TYPE {a} AS ENUM ('a'); CREATE TABLE {new} (id int, n int, x {a} DEFAULT 'a');" +
			"CREATE FUNCTION {f}({a})" + readsBelow + "CREATE CAST ({a} AS int) WITH FUNCTION {f} AS IMPLICIT",
	},
	{
		name: "implicit cast of an argument", wide: true, text: "(SELECT id, {~g}(id) AS n FROM constants)",
		base: "CREATE TYPE {a} AS (n int); CREATE FUNCTION {g}({a})" + returnsInt + "'SELECT $1.n';" +
			"CREATE FUNCTION {f}(int) RETURNS {a} STABLE LANGUAGE sql AS $$ SELECT ROW((" + sumBelow + "))::{a} $$; CREATE CAST (int AS {a}) WITH FUNCTION {f} AS IMPLICIT",
	},
	{name: "attribute notation for any type", wide: true, base: "CREATE FUNCTION public.{word}(anyelement)" + readsBelow, text: "(SELECT id, c.{word} AS n FROM constants c)"},
	{name: "attribute notation of a value", wide: true, base: "CREATE FUNCTION public.{word}(int)" + readsBelow, text: "(SELECT id, (id).{word} AS n FROM constants)"},
	{
		name: "operator behind a keyword", wide: true, text: "(SELECT id, n::{a} LIKE 1 AS n FROM constants)",
		base: "CREATE DOMAIN {a} AS int; CREATE FUNCTION {f}({a}, int)" + readsBelow + "CREATE OPERATOR public.~~ (leftarg = {a}, rightarg = int, function = {f})",
	},
	{
		name: "function with its own search_path", wide: true, text: callsReader,
		base: shadowed + `CREATE VIEW aside.{word} AS SELECT id, n FROM {from} s;
			CREATE FUNCTION {f}() RETURNS int STABLE LANGUAGE sql SET search_path = aside, front, public AS 'SELECT sum(id + n)::int FROM {word}'`,
	},
	{name: "ts_stat", wide: true, text: "(SELECT 1 AS id, word::int AS n FROM ts_stat($q$SELECT (" + sumBelow + ")::text::tsvector$q$))"},
	{
		name: "ts_rewrite", wide: true,
		text: "(SELECT 1 AS id, hashtext(ts_rewrite('a', $q$SELECT 'a'::tsquery, (" + sumBelow + ")::text::tsquery$q$)::text) AS n)",
	},
	{name: "column named like a command", wide: true, text: "(SELECT s.id, s.n, 1 AS update FROM constants c, {from} s)"},
	{name: "query_to_xml", wide: true, text: "(SELECT 1 AS id, hashtext(query_to_xml($q$" + sumBelow + "$q$, true, true, '')::text) AS n)"},
	{name: "table_to_xml", wide: true, text: "(SELECT 1 AS id, hashtext(table_to_xml($q${low}$q$, true, true, '')::text) AS n)"},

	{name: "SET LOCAL search_path", wide: true, base: shadowed + "CREATE VIEW aside.{word} AS SELECT id, n FROM {from} s", text: "{word}", first: "SET LOCAL search_path = aside, front, public"},
	{name: "second read of a transaction", wide: true, text: "{from}", first: readBystander},
	{name: "earlier schema", base: shadowed + "CREATE VIEW front.{word} AS SELECT id, n FROM {from} s", text: "{word}"},
}

// plainWrites has the plain statement for each command. {to} is the relation.
var plainWrites = map[string]string{
	"INSERT": "INSERT INTO {to} (id, n) VALUES (9, 9)",
	"UPDATE": "UPDATE {to} SET n = n + 10 WHERE id = 1",
	"DELETE": "DELETE FROM {to} WHERE id = 1",
}

// writeForms are the statements with which the program writes the relation {to}. {write} is the
// plain one.
var writeForms = []part{
	{name: "plain", text: "{write}"},
	{name: "comments", text: "/* UPDATE noise /* nested */ */ -- DELETE FROM noise\n{write};"},
	{name: "INSERT with SELECT", takes: "INSERT", text: "insert into {to} as t (id, n) select 9, 9 from (constants c join constants d using (id)) limit 1 on conflict do nothing"},
	{name: "UPDATE with FROM", takes: "UPDATE", text: "UPDATE {to} AS noise SET n = noise.n + 10 FROM constants c WHERE c.id = noise.id AND c.id = 1"},
	{name: "UPDATE of ONLY", takes: "UPDATE", text: "UPDATE ONLY ({to}) SET n = 11 WHERE id = 1"},
	{name: "DELETE with USING", takes: "DELETE", text: "DELETE FROM ONLY {to} t USING constants c, constants d WHERE t.id = 1"},
	{name: "WITH before a write", wide: true, text: "WITH noise AS (SELECT 1) {write}"},
	{name: "WITH named like the target", wide: true, text: "WITH {barelow} AS (SELECT 1) {write}"},
	{name: "WITH that writes", wide: true, text: "WITH w AS ({write}) UPDATE noise SET n = n + 1"},
	{name: "WITH that writes before SELECT", wide: true, text: "WITH w AS ({write}) SELECT 1"},
	{name: "RETURNING", wide: true, text: "{write} RETURNING id"},
	{name: "MERGE that inserts", since: 15, takes: "INSERT", text: "MERGE INTO {to} t USING (SELECT 9 AS id) s ON t.id = s.id WHEN NOT MATCHED THEN INSERT (id, n) VALUES (9, 9)"},
	{name: "MERGE that updates", since: 15, takes: "UPDATE", text: "MERGE INTO {to} t USING constants c ON t.id = c.id WHEN MATCHED AND c.id = 1 THEN UPDATE SET n = 11"},
	{name: "TRUNCATE", wide: true, takes: "DELETE", text: "TRUNCATE {to} CASCADE"},
	{name: "EXPLAIN ANALYZE", wide: true, text: "EXPLAIN ANALYZE {write}"},
	{name: "two statements", wide: true, text: "UPDATE noise SET n = n + 1; {write}"},
	{name: "DO", wide: true, text: "DO $$ BEGIN {write}; END $$"},
	{name: "CALL", wide: true, base: "CREATE PROCEDURE {f}() LANGUAGE sql AS $$ {write} $$", text: "CALL {~f}()"},
	{name: "SELECT of a function", wide: true, base: writer, text: "SELECT {~f}()"},
	{name: "SELECT of an immutable function", wide: true, base: disguised, text: "SELECT {~g}(id) FROM constants WHERE id = 1"},
	{name: "function", wide: true, base: writer, text: "UPDATE noise SET n = {~f}()"},
	{name: "immutable function", wide: true, base: disguised, text: "UPDATE noise SET n = {~g}(n)"},
	{name: "view in FROM", wide: true, base: writer + "CREATE VIEW {new} AS SELECT {f}() AS n", text: "UPDATE noise SET n = v.n FROM {~new} v"},
	{name: "domain", wide: true, base: checked, text: "UPDATE noise SET n = n::{a}"},
	{name: "constant of a domain", wide: true, base: checked, text: "UPDATE noise SET n = {a} '1'"},
	{name: "domain as a function", wide: true, base: checked, text: "UPDATE noise SET n = {a}(n)"},
	{name: "domain in a column list", wide: true, base: checked, text: `UPDATE noise SET n = r.x FROM json_to_record('{"x": 1}') AS r (x {a})`},
	{
		name: "domain in a column list of a view", wide: true, text: "UPDATE noise SET n = v.n FROM {~new} v",
		base: checked + `CREATE VIEW {new} AS SELECT count(*) AS n FROM json_to_record('{"x": 1}') AS r (x {a})`,
	},
	{
		name: "domain in a row type", wide: true, text: `UPDATE noise SET n = (json_populate_record(NULL::{new}, '{"x": 1}')).x`,
		base: checked + "CREATE TABLE {new} (id int, n int, x {a})",
	},
	{
		name: "domain of a copied type", wide: true, text: "UPDATE noise SET n = {~g}()",
		base: checked + "CREATE TABLE {new} (id int, n int, x {a}); CREATE FUNCTION {g}() RETURNS int LANGUAGE plpgsql AS $$ DECLARE y {new}.x%TYPE := 1; BEGIN RETURN y; END $$",
	},
	{name: "domain of an argument", wide: true, base: checked + "CREATE FUNCTION {g}({a})" + returnsInt + "'SELECT $1'", text: "UPDATE noise SET n = {~g}(n)"},
	{
		name: "domain of a result", wide: true, text: "UPDATE noise SET n = {~g}()",
		base: checked + "CREATE FUNCTION {g}() RETURNS {a} STABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'",
	},
	{
		name: "operator", wide: true, text: "UPDATE noise SET n = n {operator} 1",
		base: writer + "CREATE FUNCTION {g}(int, int) RETURNS int LANGUAGE sql AS $$ SELECT {f}() $$; CREATE OPERATOR public.{operator} (leftarg = int, rightarg = int, function = {g})",
	},
	{
		name: "function named like a built-in one", wide: true, text: "UPDATE noise SET n = lpad(r) FROM {~new} r",
		base: newTable + writer + "CREATE FUNCTION public.lpad({new}) RETURNS int LANGUAGE sql AS $$ SELECT {f}() $$",
	},
	{
		name: "attribute notation", wide: true, text: "UPDATE noise SET n = r.{word} FROM {~new} r",
		base: newTable + writer + "CREATE FUNCTION public.{word}({new}) RETURNS int LANGUAGE sql AS $$ SELECT {f}() $$",
	},
}

// readForms are the statements with which the program reads {from}.
var readForms = []string{
	"SELECT s.id, s.n FROM {from} s",
	"select s.id, s.n from constants c, {from} as s where c.id = 1",
	"SELECT id, s.n FROM (constants c RIGHT JOIN {from} s USING (id))",
	"SELECT s.id, s.n FROM (({from} s CROSS JOIN constants c) JOIN constants d ON d.id = c.id)",
	"SELECT s.id, s.n FROM constants c JOIN constants d ON d.id IN (1, 2), {from} s",
	"SELECT l.* FROM constants c, LATERAL (SELECT s.id, s.n FROM {from} s WHERE c.id = 1) l",
	"SELECT s.id, s.n FROM generate_series(1, 1) g, (VALUES (1)) v (x), {from} s",
	"SELECT s.id, s.n FROM constants conflict, (VALUES (1)) share, (VALUES (1)) set, {from} s",
	"WITH constants AS (SELECT id, n FROM {from} s) SELECT * FROM constants",
	"WITH {barelow} AS (SELECT id, n FROM {from} s) TABLE {barelow}",
	"SELECT s.id, s.n FROM (WITH {barelow} AS (SELECT 1) TABLE {barelow}) w, {from} s",
	"SELECT (SELECT sum(id + n) FROM {from} s) FROM constants",
	"SELECT id IS DISTINCT FROM (SELECT 1), ARRAY(SELECT n FROM {from} s ORDER BY n)::text FROM constants",
	"SELECT id FROM constants WHERE (id, n) IN (SELECT id, n FROM {from} s) OR EXISTS (SELECT FROM {from} s WHERE id = 9) AND id = 1 UNION ALL SELECT count(*) FROM {from} s",
	"(TABLE constants) UNION ALL (SELECT id, n FROM /* constants */ {from} s)",
	"VALUES ((SELECT sum(id + n) FROM {from} s))",
}

// A naming is a way to name the objects of a scene. %s stands for a new plain name.
type naming struct {
	part
	schema    string
	declared  string // the name in DDL
	spelled   string // the name in statements
	qualified bool   // whether statements name the schema
}

var namings = []naming{
	{part{name: "plain"}, "public", "%s", "%s", false},
	{part{name: "first schema"}, "front", "%s", "%s", false},
	{part{name: "qualified"}, "aside", "%s", "%s", true},
	{part{name: "upper case"}, "public", "up%s", "UP%s", false},
	{part{name: "needless quotes"}, "public", "%s", `"%s"`, true},
	{part{name: "mixed case"}, `"Odd ""Schema"".x"`, `"Mixed%s"`, `"Mixed%s"`, true},
	{part{name: "punctuation"}, "public", `"%s.a ""b"", c's {d} \"`, `"%s.a ""b"", c's {d} \"`, false},
	{part{name: "not ASCII", wide: true}, "public", `"Äß%s"`, "Äß%s", false},
	{part{name: "Unicode escapes", wide: true}, "public", "a%s", `U&"\0061%s"`, false},
	{
		part{name: "truncated", wide: true},
		"public", "%s_is_longer_than_the_63_bytes_that_postgresql_keeps_of_a_name",
		"%s_is_longer_than_the_63_bytes_that_postgresql_keeps_of_a_name_and_more", false,
	},
}
