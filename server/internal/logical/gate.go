package logical

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// GateAddress is where the gate's connections to PostgreSQL come from. Rules in pg_hba.conf for 127.0.0.1 do not match it.
const GateAddress = "127.0.0.2"

// A GateConfig describes a [Gate].
type GateConfig struct {
	Listen     string
	Allow      []netip.Prefix  // the addresses of clients; nil for this machine only
	Safe       func() wal.LSN  // the end of the WAL that a replica has
	Successors func() []string // the replicas that count for Safe
	// Ask calls its function with a session of the local server, one call at a time.
	Ask     func(context.Context, func(*pgx.Conn) error) error
	Connect func(context.Context) (*pgx.Conn, error) // opens another session
	Log     *slog.Logger
}

// A Gate passes connections to the primary on this node. It delays what the server sends until a replica has all
// WAL that the server had flushed by then. A walsender decodes only flushed WAL, so consumers get no change that only the
// primary has. The gate does not look at the bytes, so TLS and logins are between the consumer and PostgreSQL.
//
// PostgreSQL sees all clients at [GateAddress], so its rules for addresses do not apply. The gate checks the address itself.
// It is safe for concurrent use.
type Gate struct {
	cfg   GateConfig
	rules ruleChecker

	mu        sync.Mutex
	closed    *topology.Problem // why no client is admitted; nil if that is not so
	refused   string            // the address of the last refused client
	refusedAt time.Time         // when that was logged
	awaited   wal.LSN           // the position that a client has waited for longest
	awaitedAt time.Time         // when it began to wait
}

// NewGate returns a gate that does not listen yet.
func NewGate(cfg GateConfig) *Gate {
	return &Gate{cfg: cfg, rules: ruleChecker{ask: cfg.Ask, connect: cfg.Connect}}
}

const (
	mostConsumers = 256
	chunkSize     = 1 << 20 // of what waits for the replicas at one time

	rulesInterval = time.Second      // between two checks of pg_hba.conf
	reopenPause   = 5 * time.Second  // after the port could not be opened
	greetingLimit = 10 * time.Second // for the first bytes of a client
	refusalShown  = time.Minute      // a refused address is reported so long, and logged once in that time

	// LongWait is the time after which a consumer that waits for a replica is reported.
	LongWait = 3 * time.Second
)

// Serve listens until ctx ends, which it must do when the server stops being the primary. While nothing listens,
// clients try their next host.
func (g *Gate) Serve(ctx context.Context) {
	for ctx.Err() == nil {
		if err := g.listen(ctx); ctx.Err() == nil {
			g.cfg.Log.ErrorContext(ctx, "logical_listen cannot be opened: consumers cannot connect", "error", err)
			g.setClosed(err.Error(), "free the port, or choose another one")
			wait.For(ctx, reopenPause)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = nil
	g.awaited = 0
}

func (g *Gate) listen(ctx context.Context) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", g.cfg.Listen)
	if err != nil {
		return err
	}
	var sessions sync.WaitGroup
	defer sessions.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(ctx, func() { listener.Close() }) //nolint:errcheck // this ends Accept
	sessions.Go(func() {
		for ; ctx.Err() == nil; wait.For(ctx, wait.Next(rulesInterval)) {
			_ = g.checkRules(ctx) // Problems has the result
		}
	})
	for places := make(chan struct{}, mostConsumers); ; {
		client, err := listener.Accept()
		if err != nil {
			return err
		}
		if !admits(g.cfg.Allow, addressOf(client.RemoteAddr()), addressOf(client.LocalAddr())) {
			g.refuse(ctx, client, errors.New("its address is not in logical_allow"))
			continue
		}
		select {
		case places <- struct{}{}:
			sessions.Go(func() {
				defer func() { <-places }()
				g.serveClient(ctx, client)
			})
		default:
			g.refuse(ctx, client, fmt.Errorf("the port has %d clients already", mostConsumers))
		}
	}
}

func addressOf(a net.Addr) netip.Addr {
	parsed, _ := netip.ParseAddrPort(a.String()) // the zero address is in no list
	return parsed.Addr().Unmap().WithZone("")
}

// admits reports whether a client may use the gate. server is the address to which it has connected.
func admits(allow []netip.Prefix, client, server netip.Addr) bool {
	if len(allow) == 0 {
		return client.IsLoopback() || (client.IsValid() && client == server)
	}
	return slices.ContainsFunc(allow, func(p netip.Prefix) bool { return p.Contains(client) })
}

// refuse closes the connection of a client. A client that tries again and again does not fill the log.
func (g *Gate) refuse(ctx context.Context, client net.Conn, why error) {
	client.Close() //nolint:errcheck // nothing was written
	address := addressOf(client.RemoteAddr()).String()
	g.mu.Lock()
	repeated := address == g.refused && time.Since(g.refusedAt) < refusalShown
	if !repeated {
		g.refused = address
		g.refusedAt = time.Now()
	}
	g.mu.Unlock()
	if !repeated {
		g.cfg.Log.WarnContext(ctx, "a client of logical_listen was refused", "client", client.RemoteAddr().String(), "error", why)
	}
}

// serveClient connects a client to the server, and closes its connection at the end.
func (g *Gate) serveClient(ctx context.Context, client net.Conn) {
	defer client.Close()                                      //nolint:errcheck // the session is over
	defer context.AfterFunc(ctx, func() { client.Close() })() //nolint:errcheck // this ends the first read
	_ = client.SetReadDeadline(time.Now().Add(greetingLimit)) // if it fails, so does the read
	fromClient := bufio.NewReader(client)
	if _, err := fromClient.Peek(1); err != nil {
		return // the check of a load balancer
	}
	_ = client.SetReadDeadline(time.Time{}) // likewise
	server, err := g.connect(ctx)
	if err != nil {
		if ctx.Err() == nil {
			g.refuse(ctx, client, err)
		}
		return
	}
	g.cfg.Log.InfoContext(ctx, "a client of logical_listen was admitted", "client", client.RemoteAddr().String(), "seen_as", server.LocalAddr().String())
	g.pass(ctx, client, fromClient, server)
}

// checkRules returns an error unless the rules are known to ask the gate's clients for a secret.
func (g *Gate) checkRules(ctx context.Context) error {
	ctx, cancel := limitQueries(ctx)
	defer cancel()
	err := g.rules.check(ctx)
	if byRules, ok := errors.AsType[*ruleError](err); ok {
		g.setClosed(byRules.cause, byRules.remedy)
	} else if err == nil {
		g.setClosed("", "")
	}
	return err
}

// setClosed records why no client is admitted; "" if that is not so.
func (g *Gate) setClosed(cause, remedy string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = nil
	if cause != "" {
		g.closed = &topology.Problem{Code: "port_closed", What: "logical_listen admits no client: " + cause, Fix: remedy}
	}
}

// connect opens a connection to the server for a client.
func (g *Gate) connect(ctx context.Context) (server net.Conn, err error) {
	if err := g.checkRules(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := limitQueries(ctx)
	defer cancel()
	var hosts, port string
	err = g.cfg.Ask(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT current_setting('listen_addresses'), current_setting('port')").Scan(&hosts, &port)
	})
	if err != nil {
		return nil, err
	}
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(GateAddress)}}
	for host := range strings.SplitSeq(hosts, ",") {
		host = strings.TrimSpace(host)
		if host == "*" || host == "0.0.0.0" {
			host = "127.0.0.1"
		}
		if server, err = dialer.DialContext(ctx, "tcp4", net.JoinHostPort(host, port)); err == nil {
			break
		}
	}
	return server, err
}

// Problems says why consumers are refused or wait.
func (g *Gate) Problems() (problems []topology.Problem) {
	safe := g.cfg.Safe()
	replicas := g.cfg.Successors()
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.closed != nil:
		problems = append(problems, *g.closed)
	case g.refused != "" && time.Since(g.refusedAt) < refusalShown:
		problems = append(problems, topology.Problem{
			Code: "client_refused", What: "logical_listen has refused a client at " + g.refused,
			Fix: "if it is a consumer, see the reason in the companion's log; most often its address is missing in logical_allow",
		})
	}
	if safe < g.awaited && time.Since(g.awaitedAt) > LongWait {
		problems = append(problems, waitProblem(replicas))
	}
	return problems
}

// waitProblem says that the gate's clients wait.
func waitProblem(replicas []string) topology.Problem {
	if len(replicas) == 0 {
		return topology.Problem{Code: "consumers_wait", What: "the clients of logical_listen wait for WAL that is not confirmed", Fix: "find out why commits wait"}
	}
	return topology.Problem{
		Code: "consumers_wait", What: "the clients of logical_listen wait until one of these replicas has the newest WAL: " + strings.Join(replicas, ", "),
		Fix: "bring one of them back, also if it is in maintenance, or remove them with helios replicas remove",
	}
}

// pass copies bytes until one side or ctx ends, and closes server.
func (g *Gate) pass(ctx context.Context, client net.Conn, fromClient io.Reader, server net.Conn) {
	var copying sync.WaitGroup
	defer copying.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(ctx, func() {
		server.Close() //nolint:errcheck // this ends the reads
		client.Close() //nolint:errcheck // likewise
	})
	copying.Go(func() {
		defer stop()
		io.Copy(server, fromClient) //nolint:errcheck // the session ends in any case
	})
	for chunk := make([]byte, 8<<10); ; {
		n, err := server.Read(chunk)
		if n == 0 || g.awaitReplica(ctx) != nil {
			return
		}
		if _, failed := client.Write(chunk[:n]); failed != nil || err != nil {
			return
		}
		if n == len(chunk) && n < chunkSize {
			chunk = make([]byte, 2*n)
		}
	}
}

// awaitReplica waits until a replica has all WAL that the server has flushed before the call.
func (g *Gate) awaitReplica(ctx context.Context) error {
	var flushed wal.LSN
	asking := context.WithoutCancel(ctx) // a client that leaves must not break the session of the others
	asking, cancel := context.WithTimeout(asking, queryLimit)
	defer cancel()
	err := g.cfg.Ask(asking, func(conn *pgx.Conn) error {
		return conn.QueryRow(asking, "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint").Scan(&flushed)
	})
	for tries := 0; err == nil && g.cfg.Safe() < flushed; tries++ {
		g.noteWait(flushed)
		err = wait.For(ctx, gatePauses.After(tries/8))
	}
	return err
}

// noteWait records that a client waits for a position, unless an older wait is not over.
func (g *Gate) noteWait(position wal.LSN) {
	safe := g.cfg.Safe()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.awaited <= safe {
		g.awaited = position
		g.awaitedAt = time.Now()
	}
}

var gatePauses = wait.Backoff{First: 500 * time.Microsecond, Longest: 50 * time.Millisecond}
