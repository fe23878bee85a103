package main

import (
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// refusingServer returns the address of a server that ends each login with this error.
func refusingServer(t *testing.T, code, message string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			server := pgproto3.NewBackend(conn, conn)
			server.ReceiveStartupMessage()
			server.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: code, Message: message})
			server.Flush()
			conn.Close()
		}
	})
	t.Cleanup(func() {
		l.Close()
		serving.Wait()
	})
	return l.Addr().String()
}

func TestPingNamesARefusedLogin(t *testing.T) {
	tier.Quick(t)
	for _, tt := range []struct{ code, message, want string }{
		{"28P01", `password authentication failed for user "app"`, "the password is wrong"},
		{"08P01", "SASL authentication failed", "PGPASSWORD"},
		{"28000", "no pg_hba.conf entry", "pg_hba.conf"},
		{"3D000", `database "shop" does not exist`, "the database does not exist"},
	} {
		dsn := "helios://app:geheim@" + refusingServer(t, tt.code, tt.message) + "/shop?sslmode=disable&probe_timeout=1m"
		code, out, stderr := runHelios(t.Context(), "", "ping", "--timeout", "1m", dsn)
		if code != cli.ExitFailed || !strings.Contains(stderr, tt.want) || strings.Contains(stderr, "promote") || strings.Contains(out, " down ") {
			t.Errorf("%s: exit code %d, %q, want %q and no node that is down:\n%s", tt.code, code, stderr, tt.want, out)
		}
	}
}
