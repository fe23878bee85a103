package companion_test

import (
	"fmt"
	"net"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// In a new cluster, users of the machine need a password to connect to PostgreSQL over TCP and to
// receive WAL. The companions read the password from a file.
func TestUsersOfTheMachineNeedAPassword(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 2})
	primary, standby := primaryOf(t, c), standbyOf(t, c)
	execOn(t, primary, "CREATE ROLE stranger LOGIN SUPERUSER")

	host, port, err := net.SplitHostPort(primary.Postgres)
	pgtest.OK(t, err)
	conn, err := pgconn.Connect(pgtest.Context(t), fmt.Sprintf("host=%s port=%s user=stranger dbname=postgres password=guess", host, port))
	if harness.SQLState(err) != "28P01" {
		t.Errorf("a login without the password = %v, %v; want 28P01", conn, err)
	}

	if c.Nodes[0].TLS() != nil {
		return // the relay requires certificates
	}
	for _, n := range []*companions.Node{primary, standby} {
		host, port, err := net.SplitHostPort(n.Companion)
		pgtest.OK(t, err)
		relay := fmt.Sprintf("host=%s port=%s user=postgres sslmode=disable", host, port)
		harness.WantRefusal(pgtest.Context(t), t, relay+" password=guess", "28P01", `password authentication failed for user "postgres"`)
		harness.ReplicationClient(pgtest.Context(t), t, relay+" passfile="+filepath.Join(n.State, "pgpass")).Close()
	}
}
