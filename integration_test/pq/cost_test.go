package pq_test

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// BenchmarkBesideLibPQ reports the throughput of one-row reads with helios-pq as a multiple of that with lib/pq.
// lib/pq reads from the primary, and keeps a connection for each client.
func BenchmarkBesideLibPQ(b *testing.B) {
	const mostClients = 64
	read := func(db *sql.DB, id int) error {
		var name string
		return db.QueryRow("SELECT id, name FROM t WHERE id = $1", id).Scan(&id, &name)
	}
	c := pgtest.New(b, pgtest.Options{Replicas: 1})
	theirs := openAs(b, "postgres", c.Primary().DSN())
	theirs.SetMaxIdleConns(mostClients)
	harness.Exec(b, b.Context(), theirs, "CREATE TABLE t AS SELECT id, 'name ' || id AS name FROM generate_series(0, 9999) id; ALTER TABLE t ADD PRIMARY KEY (id)")
	pgtest.OK(b, c.WaitCaughtUp(b.Context()))

	for _, level := range []string{"session", "global"} {
		ours := openAs(b, "helios-pq", c.DSN("consistency="+level))
		ours.SetMaxIdleConns(mostClients)
		awaitReplica(b, ours)
		for _, clients := range []int{1, 8, mostClients} {
			b.Run(fmt.Sprintf("consistency=%s/clients=%d", level, clients), func(b *testing.B) {
				b.ReportMetric(harness.ThroughputRatio(b, ours, theirs, clients, read), "x-libpq")
			})
		}
	}
}
