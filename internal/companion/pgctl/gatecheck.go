package pgctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Values of synchronous_standby_names that make commits wait for the commit gate. PostgreSQL takes any
// replication client with that application_name for the gate (SyncRepGetStandbyPriority in syncrep.c), and a
// subscription has its own name there. So no client may have GateName by chance.
const (
	GateName = "helios_commit_gate_5e1f0c"
	// FormerGateName is that of companions of earlier releases.
	FormerGateName = "helios"
)

// IsGate reports whether a companion of any release has set this value of synchronous_standby_names.
func IsGate(names string) bool { return names == GateName || names == FormerGateName }

// CheckGate tests whether the commit gate can connect to the server. The commit gate is the
// companion's relay. It receives WAL as the superuser, through the same socket as
// [Instance.Connect]. If the server refuses this connection, every commit waits for ever. A
// successful ordinary connection proves nothing, because pg_hba.conf has separate lines for
// replication.
//
// It returns the problem that the server reports, or nil. An error means that the test could not be
// completed, for example because the server is starting.
func (i *Instance) CheckGate(ctx context.Context) (*Problem, error) {
	cfg, err := pgconn.ParseConfig(i.ConnString())
	if err != nil {
		return nil, i.failed(err)
	}
	refused, err := refusedReplication(ctx, cfg)
	if err != nil || refused == nil {
		return nil, i.failed(err)
	}
	return &Problem{
		What:  fmt.Sprintf("commits would wait for ever: the companion cannot receive WAL from the server as %s: %s", cfg.User, refused.Message),
		Hint:  replicationHint(refused.Code, cfg),
		Fatal: true,
	}, nil
}

// lastingRefusals are the SQLSTATEs with which a server refuses replication until an operator
// changes something. Others, such as 57P03 during a start, pass by themselves.
var lastingRefusals = map[string]bool{"28000": true, "28P01": true, "42501": true, "53300": true}

// refusedReplication opens a replication connection and closes it. It returns the server's lasting
// refusal, or the error for any other failure.
func refusedReplication(ctx context.Context, cfg *pgconn.Config) (*pgconn.PgError, error) {
	cfg = cfg.Copy()
	cfg.RuntimeParams["replication"] = "true"
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err == nil {
		_, err = conn.Exec(ctx, "IDENTIFY_SYSTEM").ReadAll()
		_ = conn.Close(ctx) // all answers have arrived
	}
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && lastingRefusals[refused.Code] {
		return refused, nil
	}
	return nil, err
}

// replicationHint returns the remedy for a refused replication connection.
func replicationHint(code string, cfg *pgconn.Config) string {
	switch code {
	case "28000":
		if strings.HasPrefix(cfg.Host, "/") {
			return fmt.Sprintf("add to pg_hba.conf, with the method of the line that admits %s to databases, and reload: local replication %[1]s peer", cfg.User)
		}
		return fmt.Sprintf("add to pg_hba.conf, for the address of every node, and reload: host replication %s samenet scram-sha-256", cfg.User)
	case "28P01":
		return "the password is missing or wrong"
	case "42501":
		return fmt.Sprintf("ALTER ROLE %s REPLICATION", pgx.Identifier{cfg.User}.Sanitize())
	case "53300":
		return "increase max_wal_senders and restart"
	}
	return ""
}
