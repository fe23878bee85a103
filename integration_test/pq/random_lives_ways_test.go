package pq_test

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/heliospq"
)

// A library has the ways in which a program gets handles of one driver. Only pgx and helios have hooks.
type library struct {
	name      string // for sql.Open
	driver    driver.Driver
	connector func(dsn string, h hooks) (driver.Connector, error)
	pool      func(ctx context.Context, config *pgxpool.Config) (db *sql.DB, closePool func(), err error) // nil if there is none
}

// The hooks of a program each change a setting of new connections.
type hooks struct{ before, afterLogin, after bool }

func (h hooks) beforeConnect(_ context.Context, config *pgx.ConnConfig) error {
	if h.before {
		config.RuntimeParams["work_mem"] = "5MB"
	}
	return nil
}

func (h hooks) afterConnect(ctx context.Context, conn *pgx.Conn) (err error) {
	if h.after {
		_, err = conn.Exec(ctx, "SET app.tenant = 'hooked'")
	}
	return err
}

func (h hooks) config(dsn string) (*pgxpool.Config, error) {
	config, err := pgxpool.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	config.MaxConns, config.BeforeConnect, config.AfterConnect = 1, h.beforeConnect, h.afterConnect
	if h.afterLogin {
		config.ConnConfig.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			return conn.Exec(ctx, "SET search_path = shop, public").Close()
		}
	}
	return config, nil
}

var pgxLibrary = library{
	name: "pgx", driver: stdlib.GetDefaultDriver(),
	connector: func(dsn string, h hooks) (driver.Connector, error) {
		config, err := h.config(dsn)
		if err != nil {
			return nil, err
		}
		before := func(ctx context.Context, config *pgx.ConnConfig) error {
			*config = *config.Copy() // stdlib shares the map of parameters
			return h.beforeConnect(ctx, config)
		}
		return stdlib.GetConnector(*config.ConnConfig, stdlib.OptionBeforeConnect(before), stdlib.OptionAfterConnect(h.afterConnect)), nil
	},
	pool: func(ctx context.Context, config *pgxpool.Config) (*sql.DB, func(), error) {
		p, err := pgxpool.NewWithConfig(ctx, config)
		if err != nil {
			return nil, nil, err
		}
		return stdlib.OpenDBFromPool(p), p.Close, nil
	},
}

var heliosLibrary = library{
	name: "helios", driver: helios.Driver{},
	connector: func(dsn string, h hooks) (driver.Connector, error) {
		config, err := h.config(dsn)
		if err != nil {
			return nil, err
		}
		cfg, err := helios.ConfigOf(config.ConnConfig)
		if err != nil {
			return nil, err
		}
		return helios.NewConnector(cfg, helios.WithBeforeConnect(h.beforeConnect), helios.WithAfterConnect(h.afterConnect))
	},
	pool: func(ctx context.Context, config *pgxpool.Config) (*sql.DB, func(), error) {
		p, err := heliospgx.NewWithConfig(ctx, config)
		if err != nil {
			return nil, nil, err
		}
		return heliospgx.OpenDBFromPool(p), p.Close, nil
	},
}

var pqLibrary = library{
	name: "postgres", driver: &pq.Driver{},
	connector: func(dsn string, _ hooks) (driver.Connector, error) { return pq.NewConnector(dsn) },
}

var heliosPQLibrary = library{
	name: "helios-pq", driver: heliospq.Driver{},
	connector: func(dsn string, _ hooks) (driver.Connector, error) { return heliospq.NewConnector(dsn) },
}
