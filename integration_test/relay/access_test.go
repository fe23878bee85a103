package relay_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal/relay"
)

// A standby logs in to a relay with a user name and a password, as to a server. A wrong password
// fails with PostgreSQL's error, and no password appears in a log.
func TestAStandbyLogsInWithAPassword(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	const right, wrong = `it's a "secret"`, "not-the-secret"
	var log harness.LogText
	r := startRelay(t, primary.Server().Conninfo(""), func(cfg *relay.Config) {
		v, err := replication.NewVerifier(right)
		pgtest.OK(t, err)
		cfg.Users = map[string]replication.Verifier{"replicator": v}
		cfg.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	})
	passfile := filepath.Join(harness.TempDirOfServers(t), "passfile")
	logIn := func(password string) {
		t.Helper()
		pgtest.OK(t, pgctl.WriteFile(passfile, fmt.Sprintf("127.0.0.1:%d:replication:replicator:%s\n", r.port, password)))
		streamFrom(ctx, t, n2, fmt.Sprintf("host=127.0.0.1 port=%d user=replicator sslmode=disable application_name=n2 passfile=%s", r.port, passfile))
	}
	logIn(wrong)
	awaitLog(t, n2, `FATAL:  password authentication failed for user "replicator"`)
	logIn(right)
	pgtest.OK(t, primary.Exec(ctx, "CREATE TABLE t AS SELECT generate_series(1, 1000) n"))
	awaitSame(ctx, t, primary, n2)

	for user, password := range map[string]string{"replicator": wrong, "nobody": right, "postgres": ""} {
		harness.WantRefusal(ctx, t, fmt.Sprintf("host=127.0.0.1 port=%d user=%s password='%s' sslmode=disable", r.port, user, strings.ReplaceAll(password, "'", `\'`)),
			"28P01", fmt.Sprintf("password authentication failed for user %q", user))
	}
	for _, secret := range []string{right, wrong, "SCRAM-SHA-256$"} {
		if text := log.String(); strings.Contains(text, secret) {
			t.Errorf("the relay's log contains %q:\n%s", secret, text)
		}
	}
}

// Two relays authenticate each other with certificates. A relay without a certificate, or with one
// of another authority, is refused.
func TestRelaysAuthenticateWithCertificates(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	ours, theirs := newAuthorityFiles(t), newAuthorityFiles(t)
	near := startRelay(t, primary.Server().Conninfo(""), func(cfg *relay.Config) {
		cfg.TLS, cfg.RequireTLS = ours.server(t), true
	})
	source := func(user string, files authorityFiles, certificate string) string {
		return fmt.Sprintf("host=127.0.0.1 port=%d user=%s sslmode=verify-full sslrootcert=%s %s", near.port, user, ours.ca, files.client(t, certificate))
	}
	far := startRelay(t, source("far", ours, "far"))
	streamFrom(ctx, t, n2, far.conninfo("n2"))
	pgtest.OK(t, primary.Exec(ctx, "CREATE TABLE t AS SELECT generate_series(1, 1000) n"))
	awaitSame(ctx, t, primary, n2)

	harness.WantRefusal(ctx, t, source("other", ours, "far"), "28000", `certificate authentication failed for user "other"`)
	harness.WantRefusal(ctx, t, near.conninfo(""), "28000", `no entry for replication connection from host "127.0.0.1", user "postgres", no encryption`)
	for name, conninfo := range map[string]string{
		"a certificate of another authority":        source("far", theirs, "far"),
		"a server certificate of another authority": strings.Replace(source("far", ours, "far"), ours.ca, theirs.ca, 1),
	} {
		cfg, err := pgconn.ParseConfig(conninfo)
		pgtest.OK(t, err)
		if client, err := replication.Connect(ctx, cfg); err == nil {
			client.Close()
			t.Errorf("%s was accepted", name)
		}
	}
}

// authorityFiles are the files of a certificate authority.
type authorityFiles struct {
	authority *pgtest.Authority
	dir, ca   string
}

func newAuthorityFiles(t testing.TB) authorityFiles {
	t.Helper()
	authority, err := pgtest.NewAuthority()
	pgtest.OK(t, err)
	p := authorityFiles{authority: authority, dir: t.TempDir()}
	p.ca = p.write(t, "ca.crt", authority.PEM())
	return p
}

func (p authorityFiles) write(t testing.TB, name string, content []byte) string {
	t.Helper()
	path := filepath.Join(p.dir, name)
	pgtest.OK(t, os.WriteFile(path, content, 0o600))
	return path
}

// client creates a certificate for a user and returns the connection parameters for it.
func (p authorityFiles) client(t testing.TB, user string) string {
	t.Helper()
	certificate, key, err := p.authority.Issue(user)
	pgtest.OK(t, err)
	return fmt.Sprintf("sslcert=%s sslkey=%s", p.write(t, user+".crt", certificate), p.write(t, user+".key", key))
}

// server returns the TLS configuration of a relay at 127.0.0.1 that accepts client certificates.
func (p authorityFiles) server(t testing.TB) *tls.Config {
	t.Helper()
	certificate, key, err := p.authority.Issue("127.0.0.1")
	pgtest.OK(t, err)
	pair, err := tls.X509KeyPair(certificate, key)
	pgtest.OK(t, err)
	clients := x509.NewCertPool()
	clients.AppendCertsFromPEM(p.authority.PEM())
	return &tls.Config{Certificates: []tls.Certificate{pair}, ClientCAs: clients, ClientAuth: tls.VerifyClientCertIfGiven, MinVersion: tls.VersionTLS12}
}

// A relay without configured users accepts connections from its own machine only.
func TestARelayWithoutUsersRefusesOtherMachines(t *testing.T) {
	tier.CI(t)
	w := startFakeSource(t)
	cfg := relay.DefaultConfig()
	var err error
	cfg.Source, err = relay.ParseSource(w.conninfo())
	pgtest.OK(t, err)
	r, err := relay.New(cfg)
	pgtest.OK(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	pgtest.OK(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx, farListener{l}) })
	defer running.Wait()
	defer cancel()
	harness.WantRefusal(ctx, t, conninfoTo(t, l.Addr().String()), "28000",
		`no entry for replication connection from host "192.0.2.7", user "postgres", no encryption`)
}

// farListener accepts connections that seem to come from another machine.
type farListener struct{ net.Listener }

func (l farListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return farConn{conn}, err
}

type farConn struct{ net.Conn }

func (farConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 5432} }

// A relay does not execute queries, and returns PostgreSQL's errors for them.
func TestARelayRefusesQueries(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	ctx := pgtest.Context(t)
	r := startRelay(t, c.Primary().Server().Conninfo(""))
	for replication, want := range map[string]string{
		"1":        "ERROR:  cannot execute SQL commands in WAL sender for physical replication",
		"database": "FATAL:  only connections for physical replication are accepted",
		"0":        "FATAL:  only connections for physical replication are accepted",
	} {
		out, err := tool(ctx, t, "psql", "-X", "-d", r.conninfo("psql")+" dbname=postgres replication="+replication, "-c", "SELECT 1").CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("psql with replication=%s: %v\n%swant %s", replication, err, out, want)
		}
	}
}
