package waltools

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/wal"
)

// forgetUnknown is the time after which a file without a known relation is looked up again. The
// transaction that created the relation may have committed by then.
const forgetUnknown = time.Second

// catalog looks up the names of relations on a server. It has one connection to each
// database that occurs in the WAL.
type catalog struct {
	config    *pgx.ConnConfig
	complain  func(error)          // called at most once for each database
	databases map[uint32]*pgx.Conn // connections by database OID; nil if connecting failed
	names     map[wal.RelFile]string
	unknown   map[wal.RelFile]time.Time // time of the last failed lookup
	first     *pgx.Conn                 // to the database of the DSN; nil if connecting failed
}

// newCatalog returns the catalog of a node. If it cannot connect, it calls complain with
// the error, and relations have no names.
func newCatalog(ctx context.Context, cfg *helios.Config, host helios.Host, complain func(error)) *catalog {
	c := &catalog{complain: complain, databases: map[uint32]*pgx.Conn{}, names: map[wal.RelFile]string{}, unknown: map[wal.RelFile]time.Time{}}
	var err error
	c.config, err = cfg.ConnConfig(host)
	if err == nil {
		pgctl.SafeSession(&c.config.Config)
		c.first, err = pgx.ConnectConfig(ctx, c.config)
	}
	if err != nil {
		complain(cli.Unprefixed(err))
	}
	return c
}

// Close closes the connections.
func (c *catalog) Close() {
	c.databases[0] = c.first
	for _, conn := range c.databases {
		if conn != nil {
			conn.Close(context.Background()) //nolint:errcheck // nothing was written
		}
	}
}

// Name implements relationNames.
func (c *catalog) Name(ctx context.Context, file wal.RelFile) string {
	if name, ok := c.names[file]; ok {
		return name
	}
	if c.first == nil || time.Since(c.unknown[file]) < forgetUnknown {
		return ""
	}
	conn, ok := c.databases[file.Database]
	if !ok {
		var err error
		if conn, err = c.connect(ctx, file.Database); err != nil {
			c.complain(fmt.Errorf("database %d: %w", file.Database, cli.Unprefixed(err)))
		}
		c.databases[file.Database] = conn
	}
	name := ""
	if conn != nil {
		name = c.ask(ctx, conn, file)
	}
	if name == "" {
		c.unknown[file] = time.Now()
		return ""
	}
	c.names[file] = name
	return name
}

// connect connects to a database. For shared relations it uses the connection to the DSN's
// database.
func (c *catalog) connect(ctx context.Context, oid uint32) (*pgx.Conn, error) {
	if oid == 0 {
		return c.first, nil
	}
	var name string
	var own bool
	err := c.first.QueryRow(ctx, "SELECT datname, datname = current_database() FROM pg_catalog.pg_database WHERE oid = $1 AND datallowconn", oid).Scan(&name, &own)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil, nil //nolint:nilnil // the database was dropped, or allows no connections
	case err != nil:
		return nil, err
	case own:
		return c.first, nil
	}
	config := c.config.Copy()
	config.Database = name
	return pgx.ConnectConfig(ctx, config)
}

// ask returns the name of the relation with this file, or "" if there is none.
func (*catalog) ask(ctx context.Context, conn *pgx.Conn, file wal.RelFile) (name string) {
	const query = `SELECT n.nspname || '.' || c.relname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
		WHERE c.oid = pg_catalog.pg_filenode_relation($1, $2)`
	if err := conn.QueryRow(ctx, query, file.Tablespace, file.Number).Scan(&name); err != nil {
		return ""
	}
	return name
}
