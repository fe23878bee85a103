package logical

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// GateAddress is where the gate's connections to PostgreSQL come from. Rules in pg_hba.conf for 127.0.0.1 do not match it.
const GateAddress = "127.0.0.2"

// A Gate passes connections to the primary on this node. It delays what the server sends until a failover would keep all
// WAL that the server had flushed by then. A walsender decodes only flushed WAL, so consumers get no change that can be
// lost. The gate does not look at the bytes, so TLS and logins are between the consumer and PostgreSQL.
type Gate struct {
	Listen string
	Safe   func() wal.LSN // the end of the WAL that a failover keeps
	// Ask calls its function with a session of the local server, one call at a time.
	Ask func(context.Context, func(*pgx.Conn) error) error
	Log *slog.Logger
}

const (
	mostConsumers = 256
	chunkSize     = 1 << 20 // of what waits for the standbys at one time
)

// Serve listens until ctx ends, which it must do when the server stops being the primary. While nothing listens,
// clients try their next host.
func (g *Gate) Serve(ctx context.Context) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", g.Listen)
	if err != nil {
		return err
	}
	var sessions sync.WaitGroup
	defer sessions.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(ctx, func() { listener.Close() }) //nolint:errcheck // this ends Accept
	for places := make(chan struct{}, mostConsumers); ; {
		client, err := listener.Accept()
		if err != nil {
			return errors.Join(context.Cause(ctx), err)
		}
		select {
		case places <- struct{}{}:
		default:
			client.Close() //nolint:errcheck // there are too many
			continue
		}
		sessions.Go(func() {
			defer func() { <-places }()
			defer client.Close() //nolint:errcheck // the session is over
			if server, err := g.connect(ctx); err == nil {
				g.pass(ctx, client, server)
			} else if ctx.Err() == nil {
				g.Log.WarnContext(ctx, "a client of logical_listen was refused", "client", client.RemoteAddr().String(), "error", err)
			}
		})
	}
}

// serverSQL returns the server's addresses, and a line of pg_hba.conf that admits the gate's clients without a secret.
const serverSQL = `SELECT current_setting('listen_addresses'), current_setting('port'), coalesce(min(line_number), 0) FROM pg_hba_file_rules
	WHERE type LIKE 'host%' AND auth_method IN ('trust', 'ident') AND CASE WHEN netmask IS NULL THEN address IN ('all', 'samenet', 'localhost')
		WHEN family(address::inet) = 4 THEN address::inet & netmask::inet = '` + GateAddress + `' & netmask::inet END`

// connect opens a connection to the server for a client.
func (g *Gate) connect(ctx context.Context) (server net.Conn, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, queryLimit, fmt.Errorf("no answer within %v", queryLimit))
	defer cancel()
	var hosts, port string
	var trusting int
	if err := g.Ask(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, serverSQL).Scan(&hosts, &port, &trusting) }); err != nil {
		return nil, err
	}
	if trusting != 0 {
		return nil, fmt.Errorf("line %d of pg_hba.conf admits %s without a password, and so would admit every client: narrow its address", trusting, GateAddress)
	}
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(GateAddress)}}
	for host := range strings.SplitSeq(hosts, ",") {
		if host = strings.TrimSpace(host); host == "*" || host == "0.0.0.0" {
			host = "127.0.0.1"
		}
		if server, err = dialer.DialContext(ctx, "tcp4", net.JoinHostPort(host, port)); err == nil {
			break
		}
	}
	return server, err
}

// pass copies bytes until one side or ctx ends, and closes server.
func (g *Gate) pass(ctx context.Context, client, server net.Conn) {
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
		io.Copy(server, client) //nolint:errcheck // the session ends in any case
	})
	for chunk := make([]byte, 8<<10); ; {
		n, err := server.Read(chunk)
		if n == 0 || g.awaitStandbys(ctx) != nil {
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

// awaitStandbys waits until a failover would keep all WAL that the server has flushed before the call.
func (g *Gate) awaitStandbys(ctx context.Context) error {
	var flushed wal.LSN
	asking := context.WithoutCancel(ctx) // a client that leaves must not break the session of the others
	asking, cancel := context.WithTimeout(asking, queryLimit)
	defer cancel()
	err := g.Ask(asking, func(conn *pgx.Conn) error {
		return conn.QueryRow(asking, "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint").Scan(&flushed)
	})
	for tries := 0; err == nil && g.Safe() < flushed; tries++ {
		err = wait.For(ctx, gatePauses.After(tries/8))
	}
	return err
}

var gatePauses = wait.Backoff{First: 500 * time.Microsecond, Longest: 50 * time.Millisecond}
