package fronts

import (
	"fmt"
	"net"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// User is an ordinary user that may log in through PgBouncer, like the superuser. The test creates
// it on the servers.
const User = "app"

// PgBouncer describes a pooler. The zero value is a current version in transaction mode.
type PgBouncer struct {
	Old        bool // version 1.18, which does not report its mode and does not track prepared statements
	Session    bool // session mode
	Unprepared bool // max_prepared_statements=0; not with Old

	Alias   string // a second name for the database postgres; "" for none
	Include string // file with the section [databases], which then replaces the target; "" for none
	PIDFile string // "" for none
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
func (b PgBouncer) Start(t pgtest.TB, target string) string {
	t.Helper()
	program, mode := "pgbouncer-new", "transaction"
	if b.Old {
		program = "pgbouncer-old"
	}
	if b.Session {
		mode = "session"
	}
	p := newProcess(t, program)
	targetHost, targetPort, err := net.SplitHostPort(target)
	pgtest.OK(t, err)
	port := Port(t)
	users := p.write(t, "users", fmt.Sprintf("%q \"\"\n%q \"\"\n", pgctl.Superuser, User))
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
	p.start(t, p.write(t, "config", config))
	addr := net.JoinHostPort("127.0.0.1", port)
	awaitListener(t, "tcp", addr)
	return addr
}

// Command sends a command such as RECONNECT to the console of the PgBouncer at addr.
func Command(t pgtest.TB, addr, command string) {
	t.Helper()
	ctx := pgtest.Context(t)
	console, err := pgconn.Connect(ctx, "postgres://"+pgctl.Superuser+"@"+addr+"/pgbouncer?sslmode=disable")
	pgtest.OK(t, err)
	pgtest.OK(t, console.Exec(ctx, command).Close())
	pgtest.OK(t, console.Close(ctx))
}
