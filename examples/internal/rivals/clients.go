package main

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strconv"
	"strings"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
	"gorm.io/plugin/dbresolver"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/bench/shop"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// conns is the number of connections of each rival to each node. It is the default of helios.
const conns = 16

// A rival is a way to use the cluster.
type rival struct {
	name    string
	open    func(*setup, context.Context) (shop.Client, error)
	session func(context.Context, int) context.Context // see shop.Load
	pooler  bool                                       // needs a program of scripts/get-poolers
}

// rivals are the rows of the table. The first one is the base of the throughput.
var rivals = []rival{
	{name: "pgx, only the primary", open: (*setup).primary, session: ownWrites},
	{name: "helios", open: (*setup).helios},
	{name: "helios, a session for each user", open: (*setup).helios, session: heliosSession},
	{name: "GORM with dbresolver", open: (*setup).dbresolver, session: ownWrites},
	{name: "PgBouncer, the program chooses the node", open: (*setup).pgbouncer, session: ownWrites, pooler: true},
	{name: "Pgpool-II", open: pgpool(""), session: ownWrites, pooler: true},
	{name: "Pgpool-II, `delay_threshold_by_time=10ms`", open: pgpool("delay_threshold_by_time = 10ms"), session: ownWrites, pooler: true},
	{name: "Pgpool-II, `disable_load_balance_on_write=always`", open: pgpool("disable_load_balance_on_write = always"), session: ownWrites, pooler: true},
}

// ownWrites makes the shop require only the writes of the same user. That is the weaker check.
func ownWrites(ctx context.Context, _ int) context.Context { return ctx }

func heliosSession(ctx context.Context, user int) context.Context {
	return helios.WithSessionID(ctx, strconv.Itoa(user))
}

// setup owns the connections and processes of one measurement.
type setup struct {
	cluster *pgtest.Cluster
	poolers string
	closers []func() error
}

func (s *setup) close() (err error) {
	for _, f := range slices.Backward(s.closers) {
		err = errors.Join(err, f())
	}
	return err
}

// pool opens pgx under database/sql, with n connections that stay open.
func (s *setup) pool(dsn string, n int) (*sql.DB, error) {
	db, err := sql.Open("pgx", dsn)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(n)
	db.SetMaxIdleConns(n)
	s.closers = append(s.closers, db.Close)
	return db, nil
}

func (s *setup) primary(context.Context) (shop.Client, error) {
	db, err := s.pool(s.cluster.Primary().DSN(), conns)
	return shop.DB{DB: db}, err
}

func (s *setup) helios(context.Context) (shop.Client, error) {
	db, err := helios.Open(s.cluster.DSN())
	if err != nil {
		return nil, err
	}
	db.SetMaxIdleConns(shop.Workers)
	s.closers = append(s.closers, db.Close)
	return shop.DB{DB: db}, nil
}

// dbresolver follows https://gorm.io/docs/dbresolver.html. The plugin sends raw SQL that begins with
// SELECT to a replica, and transactions to the primary.
func (s *setup) dbresolver(context.Context) (shop.Client, error) {
	primary, err := s.pool(s.cluster.Primary().DSN(), conns)
	if err != nil {
		return nil, err
	}
	replica, err := s.pool(s.cluster.Replicas()[0].DSN(), conns)
	if err != nil {
		return nil, err
	}
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: primary}), &gorm.Config{SkipDefaultTransaction: true, Logger: logger.Discard})
	if err != nil {
		return nil, err
	}
	replicas := []gorm.Dialector{postgres.New(postgres.Config{Conn: replica})}
	return gormClient{db}, db.Use(dbresolver.Register(dbresolver.Config{Replicas: replicas}))
}

// gormClient sends the shop's SQL through GORM.
type gormClient struct{ db *gorm.DB }

// QueryContext implements [shop.Client].
func (g gormClient) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	return g.db.WithContext(ctx).Raw(query, args...).Rows()
}

// ExecContext implements [shop.Client]. The shop does not use the result.
func (g gormClient) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	return nil, g.db.WithContext(ctx).Exec(query, args...).Error
}

// InTx implements [shop.Client].
func (g gormClient) InTx(ctx context.Context, f func(shop.Statements) error) error {
	return g.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return f(gormClient{tx}) })
}

// twoPools is a program that sends each SELECT outside a transaction to a second pool.
type twoPools struct {
	shop.DB
	reads *sql.DB
}

// QueryContext implements [shop.Client].
func (t twoPools) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	if strings.HasPrefix(query, "SELECT") {
		return t.reads.QueryContext(ctx, query, args...)
	}
	return t.DB.QueryContext(ctx, query, args...)
}
