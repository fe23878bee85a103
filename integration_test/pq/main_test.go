// Package pq_test checks the driver helios-pq against real PostgreSQL clusters. Most tests let it and
// lib/pq execute the same steps, and compare all that a program can see.
package pq_test

import (
	"database/sql"
	"os"
	"strings"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospq"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// forPQ removes the key that lib/pq lacks from a DSN of a cluster with TLS.
func forPQ(dsn string) string { return strings.Replace(dsn, "&channel_binding=require", "", 1) }

// openAs opens a handle, and closes it at the end of the test.
func openAs(t testing.TB, driverName, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driverName, forPQ(dsn))
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, db.Close()) })
	return db
}

// open is like openAs for helios-pq, with options.
func open(t testing.TB, dsn string, options ...helios.ClusterOption) *sql.DB {
	t.Helper()
	db, err := heliospq.Open(forPQ(dsn), options...)
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, db.Close()) })
	return db
}

// awaitReplica returns when a replica has answered a read of db.
func awaitReplica(t testing.TB, db *sql.DB) {
	t.Helper()
	harness.Await(t, "a read on a replica", func() bool {
		before := replicaReads(t, db)
		harness.Value[int](t, pgtest.Context(t), db, "SELECT 1")
		return replicaReads(t, db) > before
	})
}

// replicaReads returns the number of reads that replicas have answered for db.
func replicaReads(t testing.TB, db *sql.DB) (n uint64) {
	t.Helper()
	for _, node := range harness.ClusterOf(t, db).Status().Nodes {
		if node.Role == "replica" {
			n += node.Reads
		}
	}
	return n
}
