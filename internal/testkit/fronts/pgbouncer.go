package fronts

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/wait"
)

// User is an ordinary user that may log in through PgBouncer, like the superuser. The test creates
// it on the servers.
const User = "app"

// ReportsMode reports whether the PgBouncer without Old tells clients its version and pool mode. That of
// Debian unstable does, but not version 1.24: see scripts/get-fronts.
func ReportsMode() bool { return os.Getenv("HELIOS_TEST_PGBOUNCER") == "sid" }

// PgBouncer describes a pooler. The zero value is the newer version in transaction mode.
type PgBouncer struct {
	Old        bool // version 1.18, which does not report its mode and does not track prepared statements
	Session    bool // session mode
	Unprepared bool // max_prepared_statements=0; not with Old

	Alias   string // a second name for the database postgres; "" for none
	Include string // file with the section [databases], which then replaces the target; "" for none
	PIDFile string // "" for none

	Settings []string // further lines of the section [pgbouncer], which override the others
}

// With min_pool_size and server_round_robin, backends change under light load too. With the default
// of server_login_retry, a server that has returned stays unused for 15 seconds.
const pgbouncerConfig = `%s

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %s
unix_socket_dir =
auth_type = trust
auth_file = %s
pool_mode = %s
pidfile = %s
default_pool_size = 40
min_pool_size = 4
server_round_robin = 1
server_login_retry = 1
admin_users = postgres
log_connections = 0
log_disconnections = 0
`

// Start starts the pooler in front of target, and returns its address. Both are host:port.
func (b PgBouncer) Start(t testing.TB, target string) string {
	t.Helper()
	return b.StartPooler(t, target).Addr
}

// A Pooler is a running PgBouncer. It is not safe for concurrent use.
type Pooler struct {
	Addr string // host:port

	config  PgBouncer
	target  string
	process process
	kill    func()
}

// StartPooler is like Start, for a test that reloads or restarts the pooler.
func (b PgBouncer) StartPooler(t testing.TB, target string) *Pooler {
	t.Helper()
	p := &Pooler{Addr: Addr(t), config: b, target: target}
	p.start(t)
	return p
}

// Reload makes the pooler use another configuration. The field Old must stay the same.
func (p *Pooler) Reload(t testing.TB, config PgBouncer) {
	t.Helper()
	p.config = config
	p.writeConfig(t)
	Command(t, p.Addr, "RELOAD")
}

// Restart kills the pooler, and starts it again with the same address and configuration.
func (p *Pooler) Restart(t testing.TB) {
	t.Helper()
	p.kill()
	p.start(t)
}

func (p *Pooler) start(t testing.TB) {
	t.Helper()
	program := "pgbouncer-new"
	if p.config.Old {
		program = "pgbouncer-old"
	}
	p.process = newProcess(t, program)
	p.kill = p.process.start(t, p.writeConfig(t))
	awaitListener(t, "tcp", p.Addr)
}

// writeConfig writes the files of the pooler, and returns the path of the main one.
func (p *Pooler) writeConfig(t testing.TB) string {
	t.Helper()
	b, mode := p.config, "transaction"
	if b.Session {
		mode = "session"
	}
	targetHost, targetPort, err := net.SplitHostPort(p.target)
	pgtest.OK(t, err)
	_, port, err := net.SplitHostPort(p.Addr)
	pgtest.OK(t, err)
	users := p.process.write(t, "users", fmt.Sprintf("%q \"\"\n%q \"\"\n", pgctl.Superuser, User))
	databases := fmt.Sprintf("[databases]\n* = host=%s port=%s", targetHost, targetPort)
	if b.Alias != "" {
		databases += fmt.Sprintf("\n%s = host=%s port=%s dbname=postgres", b.Alias, targetHost, targetPort)
	}
	if b.Include != "" {
		databases = "%include " + b.Include
	}
	config := fmt.Sprintf(pgbouncerConfig, databases, port, users, mode, b.PIDFile)
	if b.Unprepared {
		config += "max_prepared_statements = 0\n"
	}
	return p.process.write(t, "config", config+strings.Join(b.Settings, "\n")+"\n")
}

// Command sends a command such as RECONNECT to the console of the PgBouncer at addr.
func Command(t testing.TB, addr, command string) {
	t.Helper()
	ctx, console := pgtest.Context(t), logIn(t, addr, "pgbouncer")
	pgtest.OK(t, console.Exec(ctx, command).Close())
	pgtest.OK(t, console.Close(ctx))
}

// AwaitServer returns when the pooler executes a query. After a failed login to its server, it
// refuses clients for a second.
func (p *Pooler) AwaitServer(t testing.TB) {
	t.Helper()
	ctx := pgtest.Context(t)
	for {
		conn, err := pgconn.Connect(ctx, loginURL(p.Addr, "postgres"))
		if err == nil {
			err = errors.Join(conn.Exec(ctx, "SELECT 1").Close(), conn.Close(ctx))
		}
		if err == nil {
			return
		}
		if ended := wait.For(ctx, 50*time.Millisecond); ended != nil {
			t.Fatal(errors.Join(ended, err))
		}
	}
}

// Pause makes the pooler queue all new transactions until resume is called. The queue has at least
// one client. Unlike the command PAUSE, Pause does not wait for the end of open transactions.
func (p *Pooler) Pause(t testing.TB) (resume func()) {
	t.Helper()
	client := logIn(t, p.Addr, "postgres") // a paused pooler may not accept logins
	endPause := send(t, logIn(t, p.Addr, "pgbouncer"), "PAUSE")
	Command(t, p.Addr, "SHOW VERSION") // PgBouncer has one thread, so it has read the PAUSE now
	leave := send(t, client, "BEGIN")
	return func() {
		leave()
		Command(t, p.Addr, "RESUME")
		endPause()
	}
}

// Occupy adds a client that takes a session of the server as soon as one is free, and keeps it
// until leave is called.
func (p *Pooler) Occupy(t testing.TB) (leave func()) {
	t.Helper()
	return send(t, logIn(t, p.Addr, "postgres"), "BEGIN")
}

// AwaitQueue returns when a client has been waiting for a session for at least d.
func (p *Pooler) AwaitQueue(t testing.TB, d time.Duration) {
	t.Helper()
	ctx, console := pgtest.Context(t), logIn(t, p.Addr, "pgbouncer")
	for {
		pools, err := console.Exec(ctx, "SHOW POOLS").ReadAll()
		pgtest.OK(t, err)
		longest := longestWait(t, pools[0])
		if longest >= d {
			break
		}
		pgtest.OK(t, wait.For(ctx, d-longest))
	}
	pgtest.OK(t, console.Close(ctx))
}

// longestWait reads the answer to SHOW POOLS, in which maxwait has the seconds and maxwait_us the rest
// (PgBouncer's doc/usage.md).
func longestWait(t testing.TB, pools *pgconn.Result) (longest time.Duration) {
	t.Helper()
	at := slices.IndexFunc(pools.FieldDescriptions, func(f pgconn.FieldDescription) bool { return f.Name == "maxwait" })
	for _, row := range pools.Rows {
		waited, err := time.ParseDuration(fmt.Sprintf("%ss%sus", row[at], row[at+1]))
		pgtest.OK(t, err)
		longest = max(longest, waited)
	}
	return longest
}

// send sends a query, and does not wait for the answer. leave closes the connection.
func send(t testing.TB, conn *pgconn.PgConn, query string) (leave func()) {
	t.Helper()
	conn.Frontend().SendQuery(&pgproto3.Query{String: query})
	pgtest.OK(t, conn.Frontend().Flush())
	return func() { pgtest.OK(t, conn.Close(pgtest.Context(t))) }
}

// logIn connects to a database of the pooler at addr as the superuser.
func logIn(t testing.TB, addr, database string) *pgconn.PgConn {
	t.Helper()
	conn, err := pgconn.Connect(pgtest.Context(t), loginURL(addr, database))
	pgtest.OK(t, err)
	return conn
}

func loginURL(addr, database string) string {
	return "postgres://" + pgctl.Superuser + "@" + addr + "/" + database + "?sslmode=disable"
}
