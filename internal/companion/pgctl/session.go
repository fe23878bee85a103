package pgctl

import (
	"context"
	"fmt"
	"maps"

	"github.com/jackc/pgx/v5/pgconn"
)

// sessionSettings have fixed values in the sessions of a companion. An operator may have set them for
// the server, the database or the role, for the benefit of applications:
//
//   - With a short timeout, a checkpoint or a promotion fails.
//   - With the isolation level serializable, every query on a standby fails (GetSerializableTransactionSnapshot
//     in predicate.c).
//   - With another role, the session lacks the rights of a superuser.
var sessionSettings = map[string]string{
	"statement_timeout":                   "0",
	"lock_timeout":                        "0",
	"idle_in_transaction_session_timeout": "0",
	"default_transaction_isolation":       "read committed",
	"default_transaction_deferrable":      "off",
	"role":                                "none",
}

// ownSettingsOnly gives the sessions of cfg the values of sessionSettings, so that the settings of the
// server, the database or the role cannot make queries fail.
func ownSettingsOnly(cfg *pgconn.Config) {
	maps.Copy(cfg.RuntimeParams, sessionSettings)
	cfg.AfterConnect = endNewerTimeouts
}

// endNewerTimeouts disables the timeouts that only newer versions of PostgreSQL have. They are not in
// sessionSettings, because older versions would refuse the connection.
func endNewerTimeouts(ctx context.Context, conn *pgconn.PgConn) error {
	var major int
	_, _ = fmt.Sscanf(conn.ParameterStatus("server_version"), "%d", &major) // 0 if the server does not say
	if major < 14 {
		return nil
	}
	sql := "SET idle_session_timeout = 0"
	if major >= 17 {
		sql += "; SET transaction_timeout = 0"
	}
	_, err := conn.Exec(ctx, sql).ReadAll()
	return err
}

// SafeSession makes the sessions of cfg independent of the settings of the server, the database and
// the role. They use only what pg_catalog contains. Otherwise a role that may create objects in a
// schema of the search path could gain the rights of a superuser. For this, the role would create an
// operator or a function that fits the superuser's query better than PostgreSQL's own
// (https://www.postgresql.org/docs/current/typeconv-oper.html).
func SafeSession(cfg *pgconn.Config) {
	ownSettingsOnly(cfg)
	cfg.RuntimeParams["search_path"] = ""
}
