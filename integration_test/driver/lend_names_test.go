package driver_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Without a description, pgx cannot encode a map, and sends a string as it is.
func TestABatchUsesTheDescriptionOfAPreparedNameInModeExec(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	tx := begun(t, ctx, openPgx(t, c, "default_query_exec_mode=exec"))
	_, err := tx.Prepare(ctx, "field", "SELECT $1::jsonb ->> 'a'")
	pgtest.OK(t, err)
	var plain, named string
	b := &pgx.Batch{}
	b.Queue("SELECT $1::text", "plain").QueryRow(func(row pgx.Row) error { return row.Scan(&plain) })
	b.Queue("field", map[string]any{"a": "named"}).QueryRow(func(row pgx.Row) error { return row.Scan(&named) })
	if err := tx.SendBatch(ctx, b).Close(); err != nil || plain != "plain" || named != "named" {
		t.Errorf("the batch returns %q, %q, %v; want plain, named", plain, named, err)
	}
}
