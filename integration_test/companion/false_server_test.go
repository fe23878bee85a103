package companion_test

import (
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Without certificates, any user of the machine can take the port of a stopped server.
func TestAFalseServerGetsNoPassword(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	if c.Nodes[0].TLS() != nil {
		t.Skip("companions verify the server")
	}
	// The next primary has learned the password while it ran.
	primary := standbyOf(t, c)
	awaitSwitchover(t, c, primary)
	stopped, running := othersThan(c, primary)[0], othersThan(c, primary)[1]
	knowsParameter := valueOn(t, running, "SELECT (current_setting('server_version_num')::int >= 160000)::text") == "true"
	if conninfo := valueOn(t, running, "SHOW primary_conninfo"); strings.Contains(conninfo, "require_auth=scram-sha-256,none") != knowsParameter {
		t.Errorf("primary_conninfo = %s; want require_auth exactly from PostgreSQL 16 on", conninfo)
	}

	pgtest.OK(t, stopped.Halt())
	var l net.Listener
	harness.Await(t, "the port of the stopped server", func() bool {
		var err error
		l, err = net.Listen("tcp", stopped.Postgres)
		return err == nil
	})
	var asked, told atomic.Int32
	var serving sync.WaitGroup
	defer serving.Wait()
	defer l.Close()
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			serving.Go(func() { askForPassword(conn, &asked, &told) })
		}
	})
	harness.Await(t, "two logins at the false server", func() bool {
		execOn(t, primary, "SELECT pg_reload_conf()") // starts a test of the logins
		return asked.Load() >= 2
	})
	if told.Load() > 0 {
		t.Fatal("a companion has sent the password in plain text")
	}
	awaitDoctor(t, primary, "login_refused", "another method than scram-sha-256")
}

// askForPassword asks a client for its password in plain text, and counts the requests and the passwords.
func askForPassword(conn net.Conn, asked, told *atomic.Int32) {
	defer conn.Close()
	server := pgproto3.NewBackend(conn, conn)
	first, err := server.ReceiveStartupMessage()
	if _, tls := first.(*pgproto3.SSLRequest); tls {
		conn.Write([]byte("N"))
		_, err = server.ReceiveStartupMessage()
	}
	if err != nil {
		return
	}
	server.Send(&pgproto3.AuthenticationCleartextPassword{})
	server.Flush()
	answer, _ := server.Receive()
	if _, ok := answer.(*pgproto3.PasswordMessage); ok {
		told.Add(1)
	}
	asked.Add(1)
}
