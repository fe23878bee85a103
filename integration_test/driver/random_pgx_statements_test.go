package driver_test

import (
	"fmt"
	"regexp"
	"slices"
)

// The statements of TestRandomPgxProgramsRunAsOnPgxpool. As in statements, $k and $n are replaced
// by small numbers. $u is replaced by a number that the program uses nowhere else.
var (
	// tableReads show the contents of the tables. They wait for no lock that a program takes.
	tableReads = []string{
		"SELECT id, n FROM items ORDER BY id",
		"SELECT what, count(*) FROM log GROUP BY what ORDER BY what",
		"SELECT x::text FROM public.codes UNION ALL SELECT x FROM tenant.codes ORDER BY 1",
		"SELECT count(*), sum(a) FROM unlogged",
	}

	// logWrites wait for no lock either.
	logWrites = []string{
		"INSERT INTO log (what) VALUES ($1) RETURNING what",
		"INSERT INTO log (what) SELECT 'row ' || g FROM generate_series(0, $n) g RETURNING what",
		"SELECT log('function $n')",
	}

	// pgxStatements leave no state on the server. The number of running transactions is left out,
	// because it depends on transaction IDs that the driver may take.
	pgxStatements = slices.Concat(leaveOut(statements, "pg_snapshot_xip"), tableReads, logWrites, []string{
		"SELECT id, n FROM items WHERE id >= $1 ORDER BY id",
		"UPDATE items SET n = n + 1 WHERE id <= $1",
		"SELECT 10 / (3 - g) FROM generate_series(1, 5) g",
		"SELECT (SELECT count(*) FROM items), g FROM generate_series(1, 3) g",
	})

	// pgxSessionStatements leave out the control of transactions, which has steps of its own. They
	// also leave out pg_locks, because the locks of a closed connection end a moment later.
	pgxSessionStatements = append(leaveOut(sessionStatements, "BEGIN|COMMIT|ROLLBACK|pg_locks"), "LISTEN channel", "LISTEN channel")

	// batchScripts are statements that depend on earlier ones in their batch, or that a replica
	// refuses after the first result.
	batchScripts = []string{
		"CREATE TABLE copy$u (LIKE items); INSERT INTO copy$u SELECT * FROM items; SELECT count(*) FROM copy$u",
		"SET LOCAL search_path = tenant, public; INSERT INTO codes VALUES ($1); SELECT x FROM codes ORDER BY x",
		"SELECT set_config('search_path', 'tenant, public', true); SELECT name FROM plan",
		"DECLARE cursor$u CURSOR FOR SELECT id, n FROM items ORDER BY id; FETCH 2 FROM cursor$u; CLOSE cursor$u",
		"SELECT count(*) FROM items; SELECT count(*) FROM unlogged",
		"SELECT count(*) FROM items; SELECT count(*) FROM log",
		"INSERT INTO codes VALUES ($1)",
	}
)

// leaveOut returns the texts that do not match the pattern.
func leaveOut(texts []string, pattern string) []string {
	return slices.DeleteFunc(slices.Clone(texts), regexp.MustCompile(pattern).MatchString)
}

// changingObject matches statements about objects that a program creates, drops or hides.
var changingObject = regexp.MustCompile(`\b(extra\d|mine|codes|plan|EXECUTE p|FROM c)\b`)

// A pgxStatement is a text with its arguments.
type pgxStatement struct {
	sql  string
	args []any
}

func (s pgxStatement) String() string {
	if len(s.args) == 0 {
		return fmt.Sprintf("%q", s.sql)
	}
	return fmt.Sprintf("%q, %q", s.sql, s.args[0])
}
