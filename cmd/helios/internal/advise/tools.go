package advise

import (
	"regexp"
	"slices"
	"strings"
)

// toolText matches the start of a text from the driver, psql or pg_dump. These tools write pg_catalog
// before the first name, because the search_path could otherwise select another function or table.
// pg_stat_statements has parameters such as $1 in place of constants.
var toolText = regexp.MustCompile(`^(?:SET (?:TRANSACTION ISOLATION LEVEL READ COMMITTED|LOCAL synchronous_commit = local|ROLE NONE); )?(?:` + strings.Join([]string{
	`SELECT (?:CASE WHEN |NOT |EXISTS |\(|SELECT |FROM |prosrc |\$?\d+ OPERATOR)*pg_catalog\.`,
	`SELECT session_user, \(SELECT NOT rolcanlogin `,
	`SELECT server_id, replica_lag_in_msec, extract\(epoch FROM pg_catalog\.`,
	`WITH asked AS MATERIALIZED \(\s*SELECT f\[`,
	`RESET SESSION AUTHORIZATION; `,
	`DO \$helios\$`,
	`(?:CREATE TEMPORARY VIEW |DROP VIEW IF EXISTS pg_temp\.)helios_timeline_`,
	`(?:UNLISTEN helios_pin|DISCARD SEQUENCES|SET transaction_isolation = (?:'read committed'|\$1))$`,
}, "|") + `)`)

// toolParts are statements that the driver sends in one text with others. pg_stat_statements has a row
// for each, which does not tell which client has sent it.
var toolParts = []string{
	"RESET SESSION AUTHORIZATION", "RESET ROLE", "RESET ALL", "CLOSE ALL", "UNLISTEN *", "DISCARD TEMP", "SET ROLE NONE",
	"SET LOCAL synchronous_commit = local", "SET LOCAL synchronous_commit = $1",
}

// primaryCheck matches the statement that the driver puts before a text that must run on the primary.
var primaryCheck = regexp.MustCompile(`^DO \$\$BEGIN IF \(?pg_catalog\.pg_is_in_recovery\(\)[^;]*; END IF; END\$\$;? ?`)

// ofApplication returns the part of a text that the application has sent; "" if all of it comes from
// the driver, psql or pg_dump. summed tells whether it is a row of pg_stat_statements.
func ofApplication(sql string, summed bool) string {
	sql = sql[len(primaryCheck.FindString(sql)):]
	if toolText.MatchString(sql) || (summed && slices.Contains(toolParts, sql)) {
		return ""
	}
	return sql
}
