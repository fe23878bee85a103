package router_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/router"
)

func TestSplitFindsTheStatements(t *testing.T) {
	for name, tt := range map[string]struct {
		sql  string
		want []string
	}{
		"two":                     {"SELECT 1; SELECT 2", []string{"SELECT 1", "SELECT 2"}},
		"empty ones":              {" ;; SELECT 1;\n-- the end\n;", []string{"SELECT 1"}},
		"comments in front":       {"-- name: A\nSELECT 1;\n/* B; */ SELECT 2;", []string{"-- name: A\nSELECT 1", "/* B; */ SELECT 2"}},
		"strings":                 {`SELECT ';', E'\';', ";"; SELECT 2`, []string{`SELECT ';', E'\';', ";"`, "SELECT 2"}},
		"dollar quotes":           {"DO $$ BEGIN; END; $$; SELECT $a$;$$;$a$", []string{"DO $$ BEGIN; END; $$", "SELECT $a$;$$;$a$"}},
		"a rule with two actions": {"CREATE RULE r AS ON INSERT TO t DO (SELECT 1; SELECT 2); SELECT 3", []string{"CREATE RULE r AS ON INSERT TO t DO (SELECT 1; SELECT 2)", "SELECT 3"}},
		"the body of a function":  {"CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; SELECT 2; END; SELECT 3", []string{"CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; SELECT 2; END", "SELECT 3"}},
		"an open string":          {"SELECT 1; SELECT '; SELECT 3", []string{"SELECT 1", "SELECT '; SELECT 3"}},
		"none":                    {" -- nothing", nil},
	} {
		t.Run(name, func(t *testing.T) {
			if got := slices.Collect(router.Split(tt.sql)); !slices.Equal(got, tt.want) {
				t.Errorf("Split(%q) = %q, want %q", tt.sql, got, tt.want)
			}
		})
	}
}

func TestNormalizeReplacesConstants(t *testing.T) {
	for sql, want := range map[string]string{
		"SELECT name FROM users WHERE id = 7":        "SELECT name FROM users WHERE id = $1",
		"SELECT name FROM users WHERE id = $3":       "SELECT name FROM users WHERE id = $1",
		"SELECT  a -- all\n\tFROM /* the */ t\n":     "SELECT a FROM t",
		"ALTER ROLE app PASSWORD 'secret'":           "ALTER ROLE app PASSWORD $1",
		"ALTER ROLE app PASSWORD 'secret":            "ALTER ROLE app PASSWORD …",
		`SELECT E'a\'b', $$c$$, -1.5e3, "d'e" , 7`:   `SELECT $1, $2, -$3, "d'e" , $4`,
		"select 1_234_567, 0x1F, 0XA_b, 0o17, 0b_10": "select $1, $2, $3, $4, $5",
		"select 1_0.2_5e1_0, .1_2, 1 _a, 0 x, 0b":    "select $1, $2, $3 _a, $4 x, $5b",
		"SELECT'x'":                               "SELECT $1",
		"a IN (1, 2,3) AND b = 4 AND c in ( 5 )":  "a IN ($1, ...) AND b = $2 AND c in ( $3 )",
		"a = ANY(ARRAY['x', 'y']) OR a IN (1, b)": "a = ANY(ARRAY[$1, ...]) OR a IN ($2, b)",
		"INSERT INTO t VALUES (1, 'a')":           "INSERT INTO t VALUES ($1, $2)",
		"":                                        "",
	} {
		if got := router.Normalize(sql); got != want {
			t.Errorf("Normalize(%q) = %q, want %q", sql, got, want)
		}
	}
}

// FuzzText checks that a second Split or Normalize changes nothing.
func FuzzText(f *testing.F) {
	for _, x := range corpus(f) {
		f.Add(x.sql)
	}
	for _, sql := range []string{"", ";", "SELECT'a'$b$;", "$'x'", "IN (1,2", "a[1,2];;b", "1..2.3$", "0x1_", "1._2", "((;", "/*", "E'\\"} {
		f.Add(sql)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		for statement := range router.Split(sql) {
			if again := slices.Collect(router.Split(statement)); !slices.Equal(again, []string{statement}) {
				t.Errorf("Split(%q) = %q", statement, again)
			}
			if !strings.Contains(sql, statement) {
				t.Errorf("Split(%q) yields %q", sql, statement)
			}
		}
		normal := router.Normalize(sql)
		if again := router.Normalize(normal); again != normal {
			t.Errorf("Normalize(%q) = %q, whose normal form is %q", sql, normal, again)
		}
	})
}
