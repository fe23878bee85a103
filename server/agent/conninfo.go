package agent

import (
	"context"
	"fmt"
	"net"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/dsn"
)

// standbyConninfo returns the primary_conninfo of a standby of m. It names this agent's relay
// first, and then the primary, which the standby uses while the relay is away. With the zero Member
// it names only the relay.
func (a *Agent) standbyConninfo(m failover.Member) string {
	if a.cfg.delay(a.current().facts) != "" {
		m = failover.Member{} // its walreceiver could not be sent back to the relay while the replay waits
	}
	database := ""
	if a.slots.synchronizesSlots() {
		database = " dbname=postgres" // for the synchronization of logical slots (slots.go); the walreceiver ignores it
	}
	conninfo := a.cfg.conninfo(a.cfg.RelayAddr, m.Postgres)
	if major := a.pg.Major(); major != 0 { // otherwise the clone adapts it to the version that it has copied
		conninfo = pgctl.ForLibpq(conninfo, major)
	}
	// With short keepalives, the standby soon leaves a machine that is switched off. Keepalives do
	// not detect a frozen relay, because its kernel answers them: see Upstream in guard.Orders.
	// Their count alternates between 2 and 3 to reconnect the walreceiver: see restoreUpstream.
	return conninfo + " application_name=" + dsn.QuoteValue(a.cfg.Name) +
		fmt.Sprintf(" connect_timeout=3 keepalives_idle=5 keepalives_interval=2 keepalives_count=%d", 2+a.upstream.resets.Load()%2) + database
}

// directConninfo returns the primary_conninfo of a standby of m that does not use this agent's
// relay.
func (c Config) directConninfo(m failover.Member) string {
	return c.conninfo(m.Postgres) + " application_name=" + dsn.QuoteValue(c.Name) + " keepalives_idle=5 keepalives_interval=2 keepalives_count=2"
}

// serverConninfo returns the connection string for pg_basebackup and pg_rewind to a member's
// server.
func (c Config) serverConninfo(m failover.Member) string {
	return c.conninfo(m.Postgres) + " dbname=postgres"
}

// conninfo returns a connection string for the first of the addresses that answers. Invalid
// addresses are left out. libpq needs the string as [pgctl.ForLibpq] returns it.
func (c Config) conninfo(addresses ...string) string {
	var hosts, ports []string
	for _, addr := range addresses {
		if host, port, err := net.SplitHostPort(addr); err == nil {
			hosts, ports = append(hosts, host), append(ports, port)
		}
	}
	conninfo := fmt.Sprintf("host=%s port=%s %s", dsn.QuoteValue(strings.Join(hosts, ",")), strings.Join(ports, ","), c.Conninfo)
	if c.RequireAuth != nil && c.RequireAuth() != "" {
		conninfo += " require_auth=" + c.RequireAuth()
	}
	return conninfo
}

// connectMember opens an SQL connection to the server of a member.
func (c Config) connectMember(ctx context.Context, name string) (*pgx.Conn, error) {
	m, ok := c.State().Member(name)
	if !ok {
		return nil, fmt.Errorf("agent: there is no member %s", name)
	}
	cfg, err := c.PeerConn(m, false)
	if err != nil {
		return nil, err
	}
	return connectSQL(ctx, cfg)
}
