package pgctl

import "regexp"

// requireAuth matches the parameter require_auth as companions write it.
var requireAuth = regexp.MustCompile(` require_auth=[a-z0-9,-]+`)

// ForLibpq returns a connection string as the programs of a major version accept it. libpq knows
// require_auth from version 16 on (release notes of PostgreSQL 16), and refuses unknown parameters.
func ForLibpq(conninfo string, major int) string {
	if major >= 16 {
		return conninfo
	}
	return requireAuth.ReplaceAllString(conninfo, "")
}
