package helios

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/dsn"
)

// ConfigOf returns the Config for a configuration of pgx, which must come from its ParseConfig. The nodes are its
// host and its fallbacks. Connections have all its settings, also those that the program has changed, such as TLSConfig.
// If it has changed only Host or Port, that address replaces all hosts of the connection string.
// [Keys] may be in its connection string or its RuntimeParams. [Config.DSN] lacks the changes that a DSN cannot express.
func ConfigOf(conn *pgx.ConnConfig) (*Config, error) {
	c, err := ParseDSN(conn.ConnString())
	if err != nil {
		return nil, err
	}
	template := conn.Copy()
	c.dropStaleFallbacks(template)
	c.template = template
	c.User, c.Password, c.Database = conn.User, conn.Password, conn.Database
	c.Hosts = nil
	for _, way := range waysOf(template) {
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
	c.takeValidator()
	return c, c.Check()
}

// dropStaleFallbacks is for a program that has parsed the DSN of c, and then changed the address. pgx uses its remaining
// fallbacks only if that address fails. As nodes they would take its statements, perhaps to another cluster.
func (c *Config) dropStaleFallbacks(conn *pgx.ConnConfig) {
	if slices.Contains(c.Hosts, Host{conn.Host, conn.Port}) {
		return
	}
	var parsed []*pgconn.FallbackConfig
	for _, h := range c.Hosts {
		if own, err := c.connConfig(h); err == nil { // ParseDSN has checked that
			parsed = append(parsed, waysOf(own)...)
		}
	}
	sameAddress := func(a, b *pgconn.FallbackConfig) bool { return a.Host == b.Host && a.Port == b.Port }
	stale := len(parsed) - 1
	if stale < 1 || len(conn.Fallbacks) < stale || !slices.EqualFunc(conn.Fallbacks[:stale], parsed[1:], sameAddress) {
		return
	}
	var kept []*pgconn.FallbackConfig
	for _, way := range conn.Fallbacks[:stale] {
		if sameAddress(way, parsed[0]) { // the second attempt of sslmode=prefer or allow
			kept = append(kept, &pgconn.FallbackConfig{Host: conn.Host, Port: conn.Port, TLSConfig: way.TLSConfig})
		}
	}
	conn.Fallbacks = slices.Concat(kept, conn.Fallbacks[stale:])
}

// takeValidator replaces one of pgx's validators in the template by its value of target_session_attrs. If the connection string
// has caused it, the DSN decides, which may have another value for helios. Other validators run on each connection.
func (c *Config) takeValidator() {
	attrs := attrsOf(c.template.ValidateConnect)
	if attrs == TargetAny {
		return
	}
	c.template.ValidateConnect = nil
	pairs, _ := parser().Parse(c.template.ConnString()) // ParseDSN has checked it
	if attrs.String() != cmp.Or(pairs[sessionAttrsKey], os.Getenv("PGTARGETSESSIONATTRS")) {
		c.TargetSessionAttrs = attrs
	}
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
	return conf
}
