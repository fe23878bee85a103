package nodes

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/front"
)

// unconfirmedSQL asks for the two settings with which a companion marks a primary that has recovered WAL
// that too few standbys have (server/agent/unconfirmed.go). It also asks for the role, which PostgreSQL 13 does not report.
const unconfirmedSQL = `SELECT pg_catalog.current_setting('helios.unconfirmed', true), pg_catalog.current_setting('default_transaction_read_only'),` +
	` pg_catalog.pg_is_in_recovery()`

// standbyKey is in the custom data of a connection whose server has answered unconfirmedSQL as a standby.
const standbyKey = "helios_standby"

// refuseUnconfirmed changes config, so that no connection is made to such a primary. It may show commits
// that a failover would lose. Its start has ended all earlier connections, except those to a pooler. There
// each probe asks, and in transaction mode each statement for the primary.
//
// The query costs a round trip only on a read-only server, and on PostgreSQL 13, which does not report
// default_transaction_read_only.
func refuseUnconfirmed(config *pgconn.Config) {
	after := config.AfterConnect
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if conn.ParameterStatus("default_transaction_read_only") != "off" {
			if err := checkConfirmed(ctx, conn); err != nil {
				return err
			}
		}
		if after == nil {
			return nil
		}
		return after(ctx, conn)
	}
}

func checkConfirmed(ctx context.Context, conn *pgconn.PgConn) error {
	results, err := conn.Exec(ctx, unconfirmedSQL).ReadAll()
	if _, refused := errors.AsType[*pgconn.PgError](err); refused {
		return nil // for example a standby, if sessions are serializable by default
	}
	if err != nil || len(results) != 1 || len(results[0].Rows) != 1 {
		return err
	}
	row := results[0].Rows[0]
	if len(row) == 3 && string(row[2]) == "t" {
		conn.CustomData()[standbyKey] = true
	}
	if len(row) != 3 || string(row[0]) != "on" || string(row[1]) != "on" {
		return nil
	}
	return front.Unconfirmed()
}
