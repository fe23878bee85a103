package harness

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/replication"
)

// ReplicationClient connects like a walreceiver.
func ReplicationClient(ctx context.Context, t testing.TB, conninfo string) *replication.Client {
	t.Helper()
	cfg, err := pgconn.ParseConfig(conninfo)
	pgtest.OK(t, err)
	client, err := replication.Connect(ctx, cfg)
	pgtest.OK(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// WantRefusal connects like a walreceiver and fails the test unless the relay returns this error.
func WantRefusal(ctx context.Context, t testing.TB, conninfo, code, message string) {
	t.Helper()
	cfg, err := pgconn.ParseConfig(conninfo)
	pgtest.OK(t, err)
	client, err := replication.Connect(ctx, cfg)
	if err == nil {
		client.Close()
	}
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pgErr.Code != code || pgErr.Message != message {
		t.Errorf("connecting as %s = %v, want %s %q", cfg.User, err, code, message)
	}
	if err != nil && cfg.Password != "" && strings.Contains(err.Error(), cfg.Password) {
		t.Errorf("the error contains the password: %v", err)
	}
}
