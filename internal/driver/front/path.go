package front

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// A Path says how connections reach a server. It is immutable.
type Path struct {
	Addr    string // the dialled IP address and port, or the path of a socket
	TLS     bool
	Direct  bool  // whether the server itself listens at Addr
	Started int64 // the server's start time in Unix microseconds, which identifies it; 0 if Direct or Pooler.Shares
	Pooler  Pooler
	Proof   Proof
}

// Shares reports whether each transaction of a connection may get another session of a server. p may be nil.
func (p *Path) Shares() bool { return p != nil && p.Pooler.Shares }

// An Answer is what a server says about itself and the session.
type Answer struct {
	PID     uint32 // of the backend; 0 if it is not known
	Addr    string // IP address and port at which the server has accepted the connection; "" for a Unix socket
	Started int64  // as in Path
}

// A Trail records how one connection is made.
type Trail struct {
	dial    pgconn.DialFunc
	dialled atomic.Pointer[string]
	records atomic.Int32
}

// Follow changes config, so that the result records its connection.
func Follow(config *pgconn.Config) *Trail {
	t, lookup := &Trail{dial: config.DialFunc}, config.LookupFunc
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		t.dialled.Store(&addr)
		return t.dial(ctx, network, addr)
	}
	config.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		ips, err := lookup(ctx, host)
		t.records.Store(int32(len(ips)))
		return ips, err
	}
	return t
}

// Records returns the number of addresses that the name of the host had.
func (t *Trail) Records() int { return int(t.records.Load()) }

// Knock reports whether the program at the dialled address answers an SSLRequest before ctx ends. A pooler needs no
// server for that. A login may need one: for auth_query, and for the parameters that the first client of a pool gets
// (finish_client_login in PgBouncer's objects.c).
func (t *Trail) Knock(ctx context.Context) bool {
	addr, network := t.dialled.Load(), "tcp"
	if addr == nil {
		return false
	}
	if strings.HasPrefix(*addr, "/") {
		network = "unix"
	}
	socket, err := t.dial(ctx, network, *addr)
	if err != nil {
		return false
	}
	defer socket.Close()                                      //nolint:errcheck // it was only asked
	defer context.AfterFunc(ctx, func() { socket.Close() })() //nolint:errcheck // it is closed to end the read
	request, err := new(pgproto3.SSLRequest).Encode(nil)
	if err == nil {
		_, err = socket.Write(request)
	}
	if err == nil {
		_, err = io.ReadFull(socket, request[:1])
	}
	return err == nil
}

// Path returns the path of conn, which has got the answer a. stated is the mode of poolers that the DSN names.
func (t *Trail) Path(conn *pgconn.PgConn, a Answer, stated Mode) Path {
	p := Path{Addr: *t.dialled.Load(), Pooler: poolerOf(conn, a.PID, stated)}
	_, p.TLS = conn.Conn().(*tls.Conn)
	_, _, notTCP := net.SplitHostPort(p.Addr)
	p.Direct = !p.Pooler.Found && (a.PID == 0 || notTCP != nil || sameAddr(p.Addr, a.Addr))
	if !p.Direct && !p.Pooler.Shares {
		p.Started = a.Started
	}
	return p
}

func sameAddr(a, b string) bool {
	x, err := netip.ParseAddrPort(a)
	y, _ := netip.ParseAddrPort(b)
	return err == nil && x.Addr().Unmap() == y.Addr().Unmap() && x.Port() == y.Port()
}

// ReadCommitted precedes a query in the same text. A standby refuses queries if sessions are serializable by default.
const ReadCommitted = `SET TRANSACTION ISOLATION LEVEL READ COMMITTED; `

// StartedSQL is the start time of the server in Unix microseconds. Probes and other connections compare their results.
const StartedSQL = `pg_catalog.round(extract(epoch FROM pg_catalog.pg_postmaster_start_time()) * 1000000)::bigint`

// DatabaseSQL is the file of pg_class, whose directory has the OID of the session's database as its name
// (https://www.postgresql.org/docs/current/storage-file-layout.html). Some administrators forbid reading pg_database.
const DatabaseSQL = `pg_catalog.pg_relation_filepath(1259)`

// RefusesDatabaseSQL reports whether an error of the server is about the function of DatabaseSQL. Each language has its name in the message.
func RefusesDatabaseSQL(err error) bool { return strings.Contains(err.Error(), "pg_relation_filepath") }

// DatabaseOID returns the OID in a result of DatabaseSQL; 0 if there is none.
func DatabaseOID(file string) uint32 {
	oid, _ := strconv.ParseUint(path.Base(path.Dir(file)), 10, 32)
	return uint32(oid)
}

const askSQL = ReadCommitted + `SELECT pg_catalog.pg_backend_pid(), pg_catalog.host(pg_catalog.inet_server_addr()), pg_catalog.inet_server_port(),` +
	` ` + StartedSQL

// Ask asks the server about itself.
func Ask(ctx context.Context, conn *pgconn.PgConn) (Answer, error) {
	results, err := conn.Exec(ctx, askSQL).ReadAll()
	if err != nil {
		return Answer{}, err
	}
	if len(results) != 2 || len(results[1].Rows) != 1 || len(results[1].Rows[0]) != 4 {
		return Answer{}, errors.New("unexpected answer to the query for the identity of the server")
	}
	row := results[1].Rows[0]
	pid, badPID := strconv.ParseUint(string(row[0]), 10, 32)
	started, badStart := strconv.ParseInt(string(row[3]), 10, 64)
	return Answer{PID: uint32(pid), Addr: JoinAddr(string(row[1]), string(row[2])), Started: started}, errors.Join(badPID, badStart)
}

// JoinAddr returns the Addr of an Answer.
func JoinAddr(ip, port string) string {
	if ip == "" {
		return ""
	}
	return net.JoinHostPort(ip, port)
}

// ErrOtherServer means that a connection has reached another server than the wanted one.
var ErrOtherServer = errors.New("the address has led to another server")

// Steer changes config, so that its connection takes the path p. Behind a balancer, it connects up to tries
// times, until it reaches the server of p. It calls strayed for each other server.
func (p *Path) Steer(config *pgconn.Config, tries int, strayed func()) {
	config.LookupFunc = func(context.Context, string) ([]string, error) { return []string{p.Addr}, nil }
	if p.Started == 0 {
		return
	}
	// A failed attempt with TLS must not lead to one without. And two attempts for each connection would always get the
	// same one of two servers in turn.
	ways := append([]*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port, TLSConfig: config.TLSConfig}}, config.Fallbacks...)
	way := ways[max(0, slices.IndexFunc(ways, func(w *pgconn.FallbackConfig) bool { return (w.TLSConfig != nil) == p.TLS }))]
	config.TLSConfig, config.Fallbacks = way.TLSConfig, slices.Repeat([]*pgconn.FallbackConfig{way}, tries-1)
	validate := config.ValidateConnect
	config.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		switch a, err := Ask(ctx, conn); {
		case err != nil:
			return fmt.Errorf("asking which server it is: %w", err)
		case a.Started != p.Started:
			strayed()
			return ErrOtherServer
		case validate != nil:
			return validate(ctx, conn)
		}
		return nil
	}
}

// WithoutTLS removes the attempts with TLS from config, if it has others.
func WithoutTLS(config *pgconn.Config) {
	if config.TLSConfig == nil || slices.ContainsFunc(config.Fallbacks, func(w *pgconn.FallbackConfig) bool { return w.TLSConfig == nil }) {
		config.TLSConfig, config.Fallbacks = nil, nil
	}
}
