package driver_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
)

// BenchmarkBehindPgBouncer reports the throughput of helios as a multiple of that of pgx under database/sql, both behind
// the same poolers in transaction mode.
func BenchmarkBehindPgBouncer(b *testing.B) {
	const mostClients = 16
	workloads := []struct {
		name string
		call func(db *sql.DB, id int) error
	}{
		{"read", func(db *sql.DB, id int) error {
			var name string
			return db.QueryRow("SELECT id, name FROM t WHERE id = $1", id).Scan(&id, &name)
		}},
		{"write", func(db *sql.DB, id int) error {
			_, err := db.Exec("UPDATE t SET name = name WHERE id = $1", id)
			return err
		}},
	}
	for _, tt := range []struct {
		name, mode string // pgx needs another exec mode if the pooler does not track prepared statements
		pooler     fronts.PgBouncer
	}{{"new", "cache_statement", fronts.PgBouncer{}}, {"old", "cache_describe", fronts.PgBouncer{Old: true}}} {
		c := pgtest.New(b, pgtest.Options{Replicas: 1, Shared: true})
		var addrs []string
		for _, n := range c.Nodes {
			addrs = append(addrs, tt.pooler.Start(b, n.Addr()))
		}
		ours := harness.OpenDSN(b, "helios://postgres@"+strings.Join(addrs, ",")+"/postgres?sslmode=disable")
		theirs, err := sql.Open("pgx", "postgres://postgres@"+addrs[0]+"/postgres?sslmode=disable&default_query_exec_mode="+tt.mode)
		pgtest.OK(b, err)
		theirs.SetMaxIdleConns(mostClients)
		ours.SetMaxIdleConns(mostClients)
		b.Cleanup(func() { theirs.Close() })
		harness.Exec(b, b.Context(), ours, "CREATE TABLE t AS SELECT id, 'name ' || id AS name FROM generate_series(0, 999) id; ALTER TABLE t ADD PRIMARY KEY (id)")
		for _, w := range workloads {
			for _, clients := range []int{1, 8, mostClients} {
				b.Run(fmt.Sprintf("pgbouncer=%s/workload=%s/clients=%d", tt.name, w.name, clients), func(b *testing.B) {
					b.ReportMetric(harness.ThroughputRatio(b, ours, theirs, clients, w.call), "x-pgx")
				})
			}
		}
	}
}
