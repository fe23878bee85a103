package companion_test

import (
	"fmt"
	"net"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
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

// changePassword gives the superuser a new password, as the manual says. line is the password as a password file has it.
func changePassword(t *testing.T, c *companions.Cluster, encryption, password, line string) {
	t.Helper()
	primary := primaryOf(t, c)
	execOn(t, primary, "SET password_encryption = '"+encryption+"'", "ALTER ROLE postgres PASSWORD '"+password+"'")
	for _, n := range c.Nodes {
		editHBA(t, n, func(rules string) string {
			return "host replication postgres 127.0.0.1/32 " + encryption + "\n" + rules
		})
		execOn(t, n, "SELECT pg_reload_conf()")
		pgtest.OK(t, pgctl.WriteFile(filepath.Join(n.State, "pgpass"), "*:*:*:postgres:"+line+"\n"))
		pgtest.OK(t, n.StopCompanion())
		pgtest.OK(t, n.Start())
	}
	awaitBulletin(t, c, "the companions are back", companions.Healthy(len(c.Nodes)))
}

func TestAPasswordMayHaveAColon(t *testing.T) {
	tier.Nightly(t)
	withoutTLS(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	changePassword(t, c, "scram-sha-256", "a:b", `a\:b`)
	harness.ReplicationClient(pgtest.Context(t), t, "postgres://postgres:a%3Ab@"+c.Nodes[0].Companion+"/?sslmode=disable").Close()
}

func TestAClusterWithMD5PasswordsWorksAndWarns(t *testing.T) {
	tier.Nightly(t)
	withoutTLS(t)
	c := startCompanions(t, companions.Options{Nodes: 2})
	changePassword(t, c, "md5", "old-style", "old-style")
	awaitSwitchover(t, c, standbyOf(t, c))
	awaitBulletin(t, c, "the old primary follows", companions.Healthy(2))
	awaitReported(t, c, c.Nodes[0], true, "md5_login", "")
	awaitNoProblem(t, c)
}
