package companion_test

import (
	"crypto/tls"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// PostgreSQL reads its certificates only at a start and at a reload. After a renewal the companion
// reloads PostgreSQL. A companion that was down during the renewal does this when it starts.
func TestPostgreSQLUsesRenewedCertificates(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, overTLS(t, companions.Options{Nodes: 2}))
	for _, n := range c.Nodes {
		before := servedCertificate(t, n)
		renewCertificate(t, n)
		harness.Await(t, n.Name+" to use its renewed certificate", func() bool { return servedCertificate(t, n) != before })
	}
	n := c.Nodes[1]
	before := servedCertificate(t, n)
	pgtest.OK(t, n.KillCompanion())
	renewCertificate(t, n)
	pgtest.OK(t, n.Start())
	harness.Await(t, n.Name+" to use the certificate that was renewed while its companion was down", func() bool { return servedCertificate(t, n) != before })
}

// renewCertificate renews the certificate of a node, as docs/cluster/maintenance.md says.
func renewCertificate(t testing.TB, n *companions.Node) {
	t.Helper()
	home := certificateDir(t, n)
	ca := filepath.Join(filepath.Dir(home), "ca") // see certify
	made := filepath.Join(ca, n.Name)
	pgtest.OK(t, certs.Renew(certs.Request{Dir: ca, Now: time.Now()}, made))
	pgtest.OK(t, copyCertificate(made, home))
}

// servedCertificate returns the serial number of the certificate that a node's PostgreSQL shows.
func servedCertificate(t testing.TB, n *companions.Node) (serial string) {
	t.Helper()
	cfg, err := pgconn.ParseConfig("postgres://nobody@" + n.Postgres + "/postgres?sslmode=require")
	pgtest.OK(t, err)
	cfg.TLSConfig.VerifyConnection = func(s tls.ConnectionState) error {
		serial = s.PeerCertificates[0].SerialNumber.String()
		return nil
	}
	if conn, err := pgconn.ConnectConfig(pgtest.Context(t), cfg); err == nil { // the login is refused after the handshake
		conn.Close(pgtest.Context(t))
	}
	if serial == "" {
		t.Fatalf("%s shows no certificate", n.Name)
	}
	return serial
}
