package front

import "github.com/jackc/pgx/v5/pgconn"

// UnconfirmedSQL is true if a companion has marked the server as a primary that has recovered WAL which too few standbys
// have (server/agent/unconfirmed.go). Such a server may show commits that a failover would lose.
//
// The server is then also read-only by default. But a pooler hides that: it repeats the parameters of an old login, and
// PgBouncer 1.26 even sets default_transaction_read_only to the old value in each session.
const UnconfirmedSQL = `pg_catalog.texteq(coalesce(pg_catalog.current_setting('helios.unconfirmed', true), ''), 'on')`

// Unconfirmed returns the error for such a server.
func Unconfirmed() error {
	return &pgconn.PgError{
		Severity: "FATAL", Code: "57P03", // cannot_connect_now
		Message: "the primary was restarted, and waits until its synchronous standbys have its WAL: start the standbys",
	}
}

// NotPrimary is the message of the driver's own check that precedes a statement for the primary behind a pooler.
const NotPrimary = "the pooler has passed a statement for the primary to a standby, or to a primary that waits for its standbys"

// NotPrimarySQL is true on a server that must not answer statements for the primary.
const NotPrimarySQL = `(pg_catalog.pg_is_in_recovery() OR ` + UnconfirmedSQL + `)`

// RequirePrimary is that check for a text with several statements that only read. It precedes them.
const RequirePrimary = `DO $$BEGIN IF ` + NotPrimarySQL + ` THEN RAISE read_only_sql_transaction USING MESSAGE = '` + NotPrimary + `'; END IF; END$$; `
