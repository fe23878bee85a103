package helios

import (
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/dsn"
)

// ConfigOf returns the Config for a configuration of pgx, which must come from its ParseConfig. The nodes are its
// host and its fallbacks. Connections have all its settings, also those that the program has changed, such as TLSConfig.
// [Keys] may be in its connection string or its RuntimeParams. [Config.DSN] lacks the changes that a DSN cannot express.
func ConfigOf(conn *pgx.ConnConfig) (*Config, error) {
	c, err := ParseDSN(conn.ConnString())
	if err != nil {
		return nil, err
	}
	c.template = conn.Copy()
	c.User, c.Password, c.Database = conn.User, conn.Password, conn.Database
	c.Hosts = nil
	for _, way := range waysOf(conn) {
		if h := (Host{way.Host, way.Port}); !slices.Contains(c.Hosts, h) {
			c.Hosts = append(c.Hosts, h)
		}
	}
	own, params := c.keys(), dsn.Pairs(c.template.RuntimeParams)
	params.TakePrefixed(func(key string) bool { return own.Lookup(key) != nil })
	for _, key := range slices.Sorted(maps.Keys(params)) {
		if f := own.Lookup(key); f != nil {
			if err := setFlag(f, params[key]); err != nil {
				return nil, fmt.Errorf("helios: %w", err)
			}
			delete(params, key)
		}
	}
	if err := dropClientKeys(params); err != nil {
		return nil, fmt.Errorf("helios: %w", err)
	}
	return c, c.Check()
}

// waysOf returns the attempts with which pgx would connect, in their order.
func waysOf(conn *pgx.ConnConfig) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: conn.Host, Port: conn.Port, TLSConfig: conn.TLSConfig}}, conn.Fallbacks...)
}

// fromTemplate is connConfig for a result of ConfigOf. A host that the template lacks is reached like its first one.
func (c *Config) fromTemplate(h Host) *pgx.ConnConfig {
	conf := c.template.Copy()
	ways, like := waysOf(conf), Host{conf.Host, conf.Port}
	if slices.ContainsFunc(ways, func(way *pgconn.FallbackConfig) bool { return Host{way.Host, way.Port} == h }) {
		like = h
	}
	ways = slices.DeleteFunc(ways, func(way *pgconn.FallbackConfig) bool { return Host{way.Host, way.Port} != like })
	for _, way := range ways {
		if way.TLSConfig != nil && way.TLSConfig.ServerName == way.Host {
			way.TLSConfig.ServerName = h.Host
		}
		way.Host, way.Port = h.Host, h.Port
	}
	conf.Host, conf.Port, conf.TLSConfig, conf.Fallbacks = h.Host, h.Port, ways[0].TLSConfig, ways[1:]
	conf.User, conf.Password, conf.Database = c.User, c.Password, c.Database
	conf.ValidateConnect = nil
	return conf
}
