package heliospgx

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/pgfiles"
)

// Config returns the settings of the pool in the form of pgxpool. The numbers of connections apply to each node.
// pgx.ConnectConfig with its ConnConfig, or pgx.Connect with its ConnString, finds the primary among the hosts of the
// DSN; after NewWithConfig, the host that pgxpool would find. The result is a copy: changes have no effect on the pool.
func (p *Pool) Config() *pgxpool.Config {
	config, own := p.config.Copy(), p.cluster.Config()
	if p.given != nil { // its connection string has the keys of helios
		config.ConnConfig = p.given.Copy()
	}
	useAddresses(config.ConnConfig, own.Addresses)
	config.MaxConnLifetime, config.MaxConnIdleTime = own.Pool.MaxLifetime, own.Pool.MaxIdle
	if config.MaxConnIdleTime == 0 { // for pgxpool, 0 would close every idle connection
		config.MaxConnIdleTime = forever
	}
	config.BeforeConnect, config.AfterConnect = own.BeforeConnect, own.AfterConnect
	config.PrepareConn, config.AfterRelease, config.BeforeClose = own.PrepareConn, own.AfterRelease, own.BeforeClose
	return config
}

// forever is the longest time.Duration.
const forever = 1<<63 - 1

// poolConfig returns the settings of a cluster in the form of pgxpool, without its hooks. Times that the DSN
// does not limit have the defaults of pgxpool.
func poolConfig(own *engine.Config) (*pgxpool.Config, error) {
	config, err := pgfiles.Parse(own.ConnString(), pgxpool.ParseConfig)
	if err != nil {
		return nil, fmt.Errorf("helios: %w", err)
	}
	useAddresses(config.ConnConfig, own.Addresses)

	limits := &own.Pool
	config.MaxConns, config.MinConns, config.MinIdleConns = int32(limits.MaxConns), int32(limits.MinConns), int32(limits.MinIdleConns)
	if limits.MaxConns == engine.NoLimit {
		config.MaxConns = max(int32(helios.DefaultConfig().PoolMaxConns), config.MinConns)
	}
	config.MaxConnLifetime, config.MaxConnLifetimeJitter = cmp.Or(limits.MaxLifetime, config.MaxConnLifetime), limits.Jitter
	config.MaxConnIdleTime = cmp.Or(limits.MaxIdle, config.MaxConnIdleTime)
	config.HealthCheckPeriod, config.PingTimeout = cmp.Or(limits.CheckPeriod, config.HealthCheckPeriod), own.PingTimeout
	return config, nil
}

// useAddresses gives to the settings with which the driver connects to the first address, and the others as fallbacks. It keeps
// the validator that finds the primary, unless the application has its own.
func useAddresses(to *pgx.ConnConfig, all []nodes.Address) {
	from, findsPrimary := all[0].Current(), to.ValidateConnect
	to.Config, to.Tracer, to.DefaultQueryExecMode = from.Config, from.Tracer, from.DefaultQueryExecMode
	to.StatementCacheCapacity, to.DescriptionCacheCapacity = from.StatementCacheCapacity, from.DescriptionCacheCapacity
	if to.ValidateConnect == nil {
		to.ValidateConnect = findsPrimary
	}
	for _, a := range all[1:] {
		next := a.Current()
		to.Fallbacks = append(to.Fallbacks, &pgconn.FallbackConfig{Host: next.Host, Port: next.Port, TLSConfig: next.TLSConfig})
		to.Fallbacks = append(to.Fallbacks, next.Fallbacks...)
	}
}

// withLimits gives cfg the limits of a configuration of pgxpool.
func withLimits(cfg *helios.Config, config *pgxpool.Config) *helios.Config {
	cfg.PoolMaxConns, cfg.PoolMinIdleConns = int(config.MaxConns), int(config.MinIdleConns)
	cfg.PoolMinConns = int(min(config.MinConns, config.MaxConns)) // pgxpool accepts more, and opens MaxConns
	cfg.PoolMaxConnLifetime, cfg.PoolMaxConnLifetimeJitter = config.MaxConnLifetime, config.MaxConnLifetimeJitter
	cfg.PoolMaxConnIdleTime = config.MaxConnIdleTime
	cfg.PoolHealthCheckPeriod, cfg.PoolPingTimeout = config.HealthCheckPeriod, config.PingTimeout
	return cfg
}

// optionsOf returns the hooks of a configuration of pgxpool.
func optionsOf(config *pgxpool.Config) []helios.ClusterOption {
	prepare := config.PrepareConn
	if accepts := config.BeforeAcquire; prepare == nil && accepts != nil { //nolint:staticcheck // programs still set it
		prepare = func(ctx context.Context, conn *pgx.Conn) (bool, error) { return accepts(ctx, conn), nil }
	}
	return []helios.ClusterOption{
		helios.WithBeforeConnect(config.BeforeConnect), helios.WithAfterConnect(config.AfterConnect), helios.WithPrepareConn(prepare),
		helios.WithAfterRelease(config.AfterRelease), helios.WithBeforeClose(config.BeforeClose), helios.WithPgxTracer(config.ConnConfig.Tracer),
	}
}
