package driver_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A server does not match the TLS settings or the password in the DSN. The driver does not use this
// server. The program receives an error with the reason at once. The error does not contain the
// password.
func TestAnUntrustedServerIsRefused(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, TLS: true})
	stranger, err := pgtest.NewAuthority()
	pgtest.OK(t, err)
	strangers := filepath.Join(t.TempDir(), "stranger.crt")
	pgtest.OK(t, os.WriteFile(strangers, stranger.PEM(), 0o600))
	for name, tt := range map[string]struct{ dsn, want string }{
		"certificate of another authority": {c.DSN("sslrootcert=" + strangers), "certificate signed by unknown authority"},
		"certificate for another host":     {strings.ReplaceAll(c.DSN(), "127.0.0.1", "localhost"), "wanted to match localhost"},
		"server that insists on TLS":       {c.DSN("sslmode=disable", "channel_binding=disable"), "pg_hba.conf rejects connection"},
		"wrong password":                   {strings.ReplaceAll(c.DSN(), c.TLS().Password, "guessed"), "password authentication failed"},
	} {
		t.Run(name, func(t *testing.T) {
			wantRejected(t, c, tt.dsn, tt.want)
		})
	}
}

// Channel binding works only with SCRAM over TLS. With channel_binding=require, the driver sends no
// password to servers that ask for it in another way, and refuses servers that do not ask for one.
func TestAServerWithoutChannelBindingIsRefused(t *testing.T) {
	tier.CI(t)
	if os.Getenv("HELIOS_TEST_POSTGRES") == "docker" {
		t.Skip("servers in containers cannot read this test's pg_hba.conf")
	}
	hba := filepath.Join(harness.TempDirOfServers(t), "hba.conf")
	pgtest.OK(t, pgctl.WriteFile(hba, `local   all,replication all               trust
hostssl all             believed      all trust
hostssl all             spelled       all password
hostssl all,replication postgres      all scram-sha-256
host    all             plain         all scram-sha-256
`))
	c := pgtest.New(t, pgtest.Options{Replicas: 1, TLS: true, Settings: map[string]string{"hba_file": hba}})
	ctx := pgtest.Context(t)
	for _, user := range []string{"believed", "spelled", "plain"} {
		pgtest.OK(t, c.CreateUser(ctx, user, ""))
	}
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	for _, user := range []string{"believed", "spelled"} {
		t.Run(user, func(t *testing.T) {
			wantRejected(t, c, c.DSNAs(user), "channel binding required")
			db := openAs(t, c, user, "channel_binding=prefer")
			if got := harness.Value[string](t, ctx, db, "SELECT current_user::text"); got != user {
				t.Errorf("without channel binding the user is %s, want %s", got, user)
			}
		})
	}
	t.Run("without TLS", func(t *testing.T) {
		wantRejected(t, c, c.DSNAs("plain", "sslmode=disable"), "channel binding required")
		harness.Exec(t, ctx, openAs(t, c, "plain", "sslmode=disable", "channel_binding=prefer"), "SELECT 1")
	})
}

// wantRejected checks that every call with this DSN fails with an error that contains want.
func wantRejected(t *testing.T, c *pgtest.Cluster, dsn, want string) {
	t.Helper()
	db := harness.OpenDSN(t, dsn+"&failover_wait=30s")
	ctx := pgtest.Context(t)
	_, port, err := net.SplitHostPort(c.Nodes[0].Addr())
	pgtest.OK(t, err)
	begun := time.Now()
	_, write := db.ExecContext(ctx, "CREATE TABLE t (n int)")
	for what, err := range map[string]error{
		"a write": write,
		"a read":  db.QueryRowContext(ctx, "SELECT 1").Scan(new(int)),
		"a ping":  db.PingContext(ctx),
	} {
		switch {
		case err == nil:
			t.Fatalf("%s succeeded, want %s", what, want)
		case !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), ":"+port) || strings.Contains(err.Error(), "\n"):
			t.Errorf("%s = %v, want one line with %q and the node", what, err, want)
		case strings.Contains(err.Error(), c.TLS().Password):
			t.Errorf("the error of %s contains the password: %v", what, err)
		}
	}
	t.Logf("FIGURES trust: the first write failed after %v", time.Since(begun))
}

// A server between client and primary has a certificate that the client trusts, and forwards the
// traffic of both sides. SCRAM hides the password from this server, but not the statements. With
// channel_binding=require the connection fails.
func TestAManInTheMiddleWithATrustedCertificateIsDetected(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{TLS: true})
	middle := startForwarder(t, c)
	dsn := func(params ...string) string {
		return strings.ReplaceAll(c.DSN(params...), c.Primary().Addr(), middle.Addr().String())
	}
	deceived := harness.OpenDSN(t, dsn("channel_binding=disable"))
	if !harness.Value[bool](t, pgtest.Context(t), deceived, "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()") {
		t.Error("the server between has no TLS connection to the primary, so the test shows nothing")
	}
	for _, params := range []string{"channel_binding=require", "channel_binding=prefer"} {
		db := harness.OpenDSN(t, dsn(params))
		err := db.PingContext(pgtest.Context(t))
		if err == nil || !strings.Contains(err.Error(), "channel binding check failed") || strings.Contains(err.Error(), c.TLS().Password) {
			t.Errorf("%s: Ping = %v, want an error about the channel binding check", params, err)
		}
	}
}

// startForwarder listens for clients of the cluster's primary until the test ends, and uses TLS on
// both sides.
func startForwarder(t *testing.T, c *pgtest.Cluster) net.Listener {
	t.Helper()
	certificate, key, err := c.TLS().Authority.Issue("127.0.0.1")
	pgtest.OK(t, err)
	pair, err := tls.X509KeyPair(certificate, key)
	pgtest.OK(t, err)
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	pgtest.OK(t, err)
	ctx, stop := context.WithCancel(context.Background())
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { forwardTLS(ctx, client, c.Primary().Addr(), pair) })
		}
	})
	t.Cleanup(func() {
		stop()
		l.Close()
		serving.Wait()
	})
	return l
}

// forwardTLS forwards the traffic between client and server, with TLS on both sides, until one side
// closes its connection or ctx ends.
func forwardTLS(ctx context.Context, client net.Conn, addr string, pair tls.Certificate) {
	defer client.Close()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { client.Close(); server.Close() })()
	if _, err := io.CopyN(server, client, int64(len(requestTLS))); err != nil {
		return
	}
	if _, err := io.CopyN(client, server, 1); err != nil { // the server's answer to the request for TLS
		return
	}
	front := tls.Server(client, &tls.Config{Certificates: []tls.Certificate{pair}})
	back := tls.Client(server, &tls.Config{InsecureSkipVerify: true})
	var both sync.WaitGroup
	both.Go(func() { io.Copy(back, front); server.Close() })
	both.Go(func() { io.Copy(front, back); client.Close() })
	both.Wait()
}
