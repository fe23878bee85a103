package rivals

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
)

// A Driver is an opened driver with its operations.
type Driver struct {
	Name string
	Operations
	Cluster *helios.Cluster // for the driver helios; nil for other drivers
	Close   func() error
}

// These are the names of the drivers.
const (
	NameHelios    = "helios"
	NameHeliosPgx = "heliospgx"
	NameStdlib    = "stdlib"
	NamePool      = "pgxpool"
	NameEmpty     = "empty"
)

// Options describe the servers and the resources for the drivers.
type Options struct {
	Config  *helios.Config    // common configuration of all drivers; it is not changed
	Primary helios.Host       // the server for pgx
	Conns   int               // maximum number of connections to a node
	Clients int               // number of concurrent goroutines, which is also the number of idle sessions
	Rows    int               // number of rows in the table
	Dial    pgconn.DialFunc   // nil for the network
	Lookup  pgconn.LookupFunc // nil for the resolver
}

// Helios opens helios. The function change may change the configuration first; nil changes nothing.
func (o *Options) Helios(change func(*helios.Config)) (*Driver, error) {
	connector, err := o.connector(change)
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(o.Clients)
	return &Driver{Name: NameHelios, Operations: onDB{db, ids(o.Rows)}.operations(), Cluster: connector.Cluster(), Close: db.Close}, nil
}

// HeliosPgx opens helios with the interface of pgxpool.
func (o *Options) HeliosPgx() (*Driver, error) {
	connector, err := o.connector(nil)
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(connector)
	pool, err := heliospgx.FromDB(db)
	if err != nil {
		return nil, err
	}
	return &Driver{Name: NameHeliosPgx, Operations: onPool{pool, ids(o.Rows)}.operations(), Cluster: connector.Cluster(), Close: db.Close}, nil
}

// connector returns a connector of helios. The parameter change may be nil.
func (o *Options) connector(change func(*helios.Config)) (*helios.Connector, error) {
	cfg := o.Config.Clone()
	cfg.PoolMaxConns, cfg.MaxDials = o.Conns, o.Conns
	if change != nil {
		change(cfg)
	}
	var options []helios.ClusterOption
	if o.Dial != nil {
		options = append(options, helios.WithDialFunc(o.Dial))
	}
	if o.Lookup != nil {
		options = append(options, helios.WithLookupFunc(o.Lookup))
	}
	return helios.NewConnector(cfg, options...)
}

// Stdlib opens pgx with database/sql.
func (o *Options) Stdlib() (*Driver, error) {
	cfg, err := o.pgx()
	if err != nil {
		return nil, err
	}
	db := stdlib.OpenDB(*cfg)
	db.SetMaxOpenConns(o.Conns)
	db.SetMaxIdleConns(o.Conns)
	return &Driver{Name: NameStdlib, Operations: onDB{db, ids(o.Rows)}.operations(), Close: db.Close}, nil
}

// Pool opens pgx with its own pool.
func (o *Options) Pool(ctx context.Context) (*Driver, error) {
	conn, err := o.pgx()
	if err != nil {
		return nil, err
	}
	cfg, err := pgxpool.ParseConfig("") // a pool needs a configuration from ParseConfig
	if err != nil {
		return nil, err
	}
	cfg.ConnConfig, cfg.MaxConns = conn, int32(o.Conns)
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &Driver{Name: NamePool, Operations: onPool{pool, ids(o.Rows)}.operations(), Close: func() error {
		pool.Close()
		return nil
	}}, nil
}

// pgx returns the configuration with which pgx connects to the primary.
func (o *Options) pgx() (*pgx.ConnConfig, error) {
	cfg, err := o.Config.ConnConfig(o.Primary)
	if err != nil {
		return nil, fmt.Errorf("pgx: %w", err)
	}
	if o.Dial != nil {
		cfg.DialFunc = o.Dial
	}
	if o.Lookup != nil {
		cfg.LookupFunc = o.Lookup
	}
	return cfg, nil
}
