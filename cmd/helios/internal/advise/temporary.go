package advise

import (
	"regexp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/router"
)

// tempTables are the names of the temporary tables, views and sequences of a session, the oldest first.
// The text of a read does not show that its table is temporary.
type tempTables []string

// maxTempTables limits the names for a session. ON COMMIT DROP ends a table without a statement.
const maxTempTables = 100

const identifier = `"(?:[^"]|"")+"|[\pL_][\pL\pN_$]*`

// These match the result of router.Normalize.
var (
	createsTemp = regexp.MustCompile(`(?i)^(?:CREATE (?:OR REPLACE )?|(?:SELECT|WITH)\b.*\bINTO )(?:` +
		`(?:GLOBAL |LOCAL )?TEMP(?:ORARY)? (?:RECURSIVE )?(?:TABLE |VIEW |SEQUENCE )?(?:IF NOT EXISTS )?(?:pg_temp\.)?|` +
		`(?:TABLE |VIEW |SEQUENCE )?(?:IF NOT EXISTS )?pg_temp\.)(` + identifier + `)`)
	dropsTables  = regexp.MustCompile(`(?i)^DROP (?:TABLE|VIEW|SEQUENCE) `)
	discardsTemp = regexp.MustCompile(`(?i)^DISCARD (?:ALL|TEMP)`)
	// dottedName matches a name. It includes the dot before it, unless the schema is that of temporary tables.
	dottedName = regexp.MustCompile(`(?:pg_temp\.)?(\.?(?:` + identifier + `))`)
)

// catalogName returns an identifier as PostgreSQL stores it, apart from doubled quotes.
func catalogName(name string) string {
	if name[0] == '"' {
		return name[1 : len(name)-1]
	}
	return strings.ToLower(name)
}

// namedIn returns the tables of t that sql names without another schema.
func (t tempTables) namedIn(sql string) (names []string) {
	for _, found := range dottedName.FindAllStringSubmatch(router.Normalize(sql), -1) {
		if name := catalogName(found[1]); slices.Contains(t, name) {
			names = append(names, name)
		}
	}
	return names
}

// apply returns stmt, or a statement of the class Session if stmt is a read of one of the tables.
func (t tempTables) apply(stmt *router.Statement) *router.Statement {
	if len(t) == 0 || (stmt.Class >= router.Write && len(stmt.Functions) == 0) {
		return stmt
	}
	names := t.namedIn(stmt.SQL)
	if len(names) == 0 {
		return stmt
	}
	return &router.Statement{SQL: stmt.SQL, Class: router.Session, Count: stmt.Count, Verb: stmt.Verb, Reason: "temporary table " + names[0]}
}

// after returns the tables that exist after stmt.
func (t tempTables) after(stmt *router.Statement) tempTables {
	if stmt.Class != router.Session && (len(t) == 0 || stmt.Class < router.Write) {
		return t
	}
	for part := range router.Split(stmt.SQL) {
		text := router.Normalize(part)
		switch created := createsTemp.FindStringSubmatch(text); {
		case created != nil && !slices.Contains(t, catalogName(created[1])):
			t = append(t[max(0, len(t)+1-maxTempTables):], strings.Clone(catalogName(created[1])))
		case dropsTables.MatchString(text):
			dropped := t.namedIn(text)
			t = slices.DeleteFunc(t, func(name string) bool { return slices.Contains(dropped, name) })
		case discardsTemp.MatchString(text):
			t = nil
		}
	}
	return t
}
