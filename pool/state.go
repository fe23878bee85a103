package pool

import (
	"context"
	"fmt"
)

// otherStateSQL is true if the session has state besides advisory locks that the server lists. Temporary objects
// depend on their schema. pg_settings has no row for the role. After SET TRANSACTION, the parameters of the transaction
// keep the source "session" although their values have ended (StartTransaction in xact.c assigns only the variables).
const otherStateSQL = `EXISTS (SELECT FROM pg_catalog.pg_settings WHERE source = 'session'` +
	` AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable'))` +
	` OR pg_catalog.current_setting('role') <> 'none'` +
	` OR EXISTS (SELECT FROM pg_catalog.pg_depend WHERE refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND refobjid = pg_catalog.pg_my_temp_schema())` +
	` OR EXISTS (SELECT FROM pg_catalog.pg_cursors WHERE is_holdable)` +
	` OR EXISTS (SELECT FROM pg_catalog.pg_prepared_statements WHERE from_sql)` +
	` OR EXISTS (SELECT FROM pg_catalog.pg_listening_channels())`

// AskState asks whether the session has advisory locks. If all is set, it also asks for other state: settings, a
// role, temporary objects, cursors, prepared statements of SQL, and channels. No transaction must be open.
func (c *Conn) AskState(ctx context.Context, all bool) (locks, other bool, err error) {
	text := helperSQL[HelperLocks] + ", session_user, "
	if all {
		text += otherStateSQL
	} else {
		text += "false"
	}
	row, err := c.ask(ctx, text)
	switch {
	case err != nil:
		return false, false, err
	case len(row) != 3:
		return false, false, fmt.Errorf("the server answered the query for the state of a session with %q", row)
	}
	return row[0] == "f", all && (row[2] == "t" || row[1] != c.user), nil
}

// codeSQL has the functions and procedures of the application (FirstNormalObjectId in transam.h).
const codeSQL = `SELECT prosrc FROM pg_catalog.pg_proc WHERE oid >= 16384`

// viewsSQL has its views that call set_config, whose OID is 2078 (pg_proc.dat).
const viewsSQL = `SELECT pg_catalog.replace(pg_catalog.pg_get_ruledef(oid), '::text', '') FROM pg_catalog.pg_rewrite` +
	` WHERE oid >= 16384 AND ev_action::pg_catalog.text LIKE '%:funcid 2078 %'`

// dynamicSet finds a string that begins with SET, as for EXECUTE.
const dynamicSet = `(=|execute|\()\s*('|\$\w*\$)\s*set\s+(?!local\s)`

// settingOfCodeSQL looks at the code that a query returns. It is true if some of it changes settings, and computes the name
// of one, or has a name whose setting has a value.
func settingOfCodeSQL(code string) string {
	return `SELECT EXISTS (SELECT FROM (` + code + `) code (prosrc) WHERE prosrc ~* $$set_config|\mset\s+(session\s+)?"?\w+"?\.|` + dynamicSet + `$$` +
		` AND (prosrc ~* $$set_config\s*\((?!\s*'[\w.]+'\s*,)|` + dynamicSet + `$$` +
		` OR EXISTS (SELECT FROM pg_catalog.regexp_matches(prosrc, $$[\w.]+\.\w+$$, 'g') name WHERE pg_catalog.current_setting(name[1], true) <> '')))`
}

// MayHaveSettingOfCode reports whether a function, procedure or view may have left a setting with a dot in its name. The server
// does not list such settings. If it does not answer, the result is true. No transaction must be open.
func (c *Conn) MayHaveSettingOfCode(ctx context.Context) bool {
	return c.mayBeTrue(ctx, settingOfCodeSQL(codeSQL+" UNION ALL "+viewsSQL))
}

// MayHaveSettings is like MayHaveSettingOfCode, but also looks at all that AskState calls other state.
func (c *Conn) MayHaveSettings(ctx context.Context) bool {
	return c.mayBeTrue(ctx, settingOfCodeSQL(codeSQL+" UNION ALL "+viewsSQL)+" OR "+otherStateSQL)
}

// Parameter returns the last value that the server has reported for a parameter, such as TimeZone.
func (c *Conn) Parameter(name string) string {
	if value, ok := c.side.parameters[name]; ok {
		return value
	}
	return c.pg.ParameterStatus(name)
}

// UseSchema forgets the prepared statements of the application if they were prepared for another version of the schema.
func (c *Conn) UseSchema(version uint64) {
	if c.Schema != version {
		c.ForgetStatements()
		c.Schema = version
	}
}
