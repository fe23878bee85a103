package helios

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/dsn"
	"github.com/heliosdb/helios/internal/pgfiles"
)

// ConnConfig returns the configuration with which pgx connects to h. Its Fallbacks are
// further attempts at the same host, which sslmode allow and prefer need. The server name
// for TLS and the entry of the password file are those of h. Settings that c leaves out
// come from the service file and PG* variables. target_session_attrs is not included: the
// driver knows the role of each node and needs no query for each connection. h need not
// be one of c.Hosts.
func (c *Config) ConnConfig(h Host) (*pgx.ConnConfig, error) {
	conf, err := c.connConfig(h)
	if err != nil {
		return nil, fmt.Errorf("helios: %w", err)
	}
	return conf, nil
}

// connConfig is ConnConfig without the prefix of its errors.
func (c *Config) connConfig(h Host) (*pgx.ConnConfig, error) {
	conf, _, err := c.renewableConfig(h)
	return conf, err
}

// renewableConfig is like connConfig. renew gives a copy of the result the present content of its files; it may be nil.
func (c *Config) renewableConfig(h Host) (conf *pgx.ConnConfig, renew func(*pgconn.Config), err error) {
	if c.template != nil {
		return c.fromTemplate(h), nil, nil
	}
	text := dsn.FormatKeywords(slices.Concat(c.public(), []dsn.Pair{
		{Key: "host", Value: h.Host},
		{Key: "port", Value: strconv.Itoa(int(h.Port))},
		{Key: sessionAttrsKey, Value: TargetAny.String()},
	}))
	options := pgx.ParseConfigOptions{ParseConfigOptions: c.secrets()}
	conf, files, err := pgfiles.Open(text, func(text string) (*pgx.ConnConfig, error) { return pgx.ParseConfigWithOptions(text, options) })
	if err != nil {
		return nil, nil, fmt.Errorf("node %s: %w", h, withoutDSN(err))
	}
	if err := dropClientKeys(conf.RuntimeParams); err != nil {
		return nil, nil, err
	}
	if c.Password != "" {
		conf.Password = c.Password
		files.KeepPassword()
	}
	return conf, files.Renew, nil
}

// connString returns a connection string with which pgx finds the primary among the hosts, or a replica if
// target_session_attrs excludes the primary. It contains the passwords.
func (c *Config) connString() string {
	var hosts, ports []string
	for _, h := range c.Hosts {
		hosts, ports = append(hosts, h.Host), append(ports, strconv.Itoa(int(h.Port)))
	}
	target := c.TargetSessionAttrs
	if len(hosts) > 1 && !c.replicasOnly() && !c.primaryOnly() {
		target = TargetReadWrite
	}
	all := slices.DeleteFunc(c.public(), func(p dsn.Pair) bool { return dsn.ForClient(p.Key) })
	all = append(all, dsn.Pair{Key: "host", Value: strings.Join(hosts, ",")}, dsn.Pair{Key: "port", Value: strings.Join(ports, ",")},
		dsn.Pair{Key: sessionAttrsKey, Value: target.String()})
	for _, secret := range []dsn.Pair{{Key: "password", Value: c.Password}, {Key: "sslpassword", Value: c.Params["sslpassword"]}} {
		if secret.Value != "" {
			all = append(all, secret)
		}
	}
	return dsn.FormatKeywords(all)
}

// public returns the parameters of c that pgx parses. Hosts and secrets are not among
// them, since pgx's errors quote the text that it cannot parse.
func (c *Config) public() []dsn.Pair {
	all := slices.DeleteFunc(c.passedOn(), func(s dsn.Pair) bool { return s.Key == "sslpassword" })
	if c.User != "" {
		all = append(all, dsn.Pair{Key: "user", Value: c.User})
	}
	if c.Database != "" {
		all = append(all, dsn.Pair{Key: "dbname", Value: c.Database})
	}
	return all
}

// secrets returns options that give pgx the password of the client key.
func (c *Config) secrets() pgconn.ParseConfigOptions {
	password, ok := c.Params["sslpassword"]
	if !ok {
		return pgconn.ParseConfigOptions{}
	}
	return pgconn.ParseConfigOptions{GetSSLPassword: func(context.Context) string { return password }}
}

// discover sets Hosts and TargetSessionAttrs. Both may come from the environment or a
// service file. The driver needs them before the first connection.
func (c *Config) discover(pairs dsn.Pairs) error {
	all := c.public()
	for _, key := range []string{"host", "port"} {
		if value, given := pairs[key]; given {
			all = append(all, dsn.Pair{Key: key, Value: value})
		}
	}
	for _, key := range []string{"sslrootcert", "sslcert", "sslkey"} {
		all = append(all, dsn.Pair{Key: key}) // empty, so that pgx does not read these files yet
	}
	all = append(all, dsn.Pair{Key: "sslmode", Value: "disable"}) // other modes may give two entries for each host
	conf, err := pgfiles.Parse(dsn.FormatKeywords(all), pgconn.ParseConfig)
	if err != nil {
		return withoutDSN(err)
	}
	if err := dropClientKeys(conf.RuntimeParams); err != nil {
		return err
	}
	c.Hosts = append(c.Hosts, Host{conf.Host, conf.Port})
	for _, f := range conf.Fallbacks {
		c.Hosts = append(c.Hosts, Host{f.Host, f.Port})
	}
	if _, given := pairs[sessionAttrsKey]; !given {
		c.TargetSessionAttrs = attrsOf(conf.ValidateConnect)
	}
	return nil
}

// validators maps each value of target_session_attrs to the function that pgx sets for it.
var validators = map[SessionAttrs]pgconn.ValidateConnectFunc{
	TargetReadWrite:     pgconn.ValidateConnectTargetSessionAttrsReadWrite,
	TargetReadOnly:      pgconn.ValidateConnectTargetSessionAttrsReadOnly,
	TargetPrimary:       pgconn.ValidateConnectTargetSessionAttrsPrimary,
	TargetStandby:       pgconn.ValidateConnectTargetSessionAttrsStandby,
	TargetPreferStandby: pgconn.ValidateConnectTargetSessionAttrsPreferStandby,
}

// attrsOf returns the target_session_attrs that pgx found in the environment or a service
// file. pgx does not keep the value, only the function that checks it.
func attrsOf(check pgconn.ValidateConnectFunc) SessionAttrs {
	for attrs, f := range validators {
		if reflect.ValueOf(f).Pointer() == reflect.ValueOf(check).Pointer() {
			return attrs
		}
	}
	return TargetAny
}

// dropClientKeys removes from params the parameters that only libpq's client code uses.
// Otherwise pgx would send them to the server. It returns an error if the service file
// has parameters that belong in the DSN, or that cannot be ignored.
func dropClientKeys(params map[string]string) error {
	own := DefaultConfig().keys()
	for _, key := range slices.Sorted(maps.Keys(params)) {
		value := params[key]
		switch {
		case own.Lookup(key) != nil:
			return keyError(key, "belongs in the DSN, not in a service file")
		case key == "fallback_application_name" && params["application_name"] == "":
			params["application_name"] = value
		case dsn.ForClient(key):
			if err := checkParam(key, value); err != nil {
				return fmt.Errorf("service file: %w", err)
			}
		case key != "load_balance_hosts":
			continue
		}
		delete(params, key)
	}
	return nil
}

// withoutDSN removes the connection string from pgx's error. The user did not write this
// string: helios made it for pgx.
func withoutDSN(err error) error {
	parse, ok := errors.AsType[*pgconn.ParseConfigError](err)
	if !ok {
		return err
	}
	if number, ok := errors.AsType[*strconv.NumError](err); ok { // only connect_timeout causes an error of this type
		return keyError("connect_timeout", "%q, from PGCONNECT_TIMEOUT or the service file, is not %s", number.Num, dsn.WholeSeconds)
	}
	return errors.New(strings.TrimPrefix(parse.Error(), fmt.Sprintf("cannot parse `%s`: ", parse.ConnString)))
}

// companionPort is the default port of companions. With companion=auto, the driver looks for a
// companion on this port of each host.
const (
	companionPort = "7101"
	autoCompanion = "auto"
)

// companions returns the addresses for the companion key, without duplicates.
func (c *Config) companions() []string { return c.addresses(c.Companion) }

// trackers returns the addresses of the trackers of tables, without duplicates.
func (c *Config) trackers() []string {
	if len(c.Tracker) == 0 {
		return c.companions()
	}
	return c.addresses(c.Tracker)
}

// addresses returns the addresses for a value of the key companion or tracker.
func (c *Config) addresses(list []string) []string {
	var all []string
	for _, companion := range list {
		if companion == autoCompanion {
			companion = ":" + companionPort
		}
		port, beside := strings.CutPrefix(companion, ":")
		if !beside {
			all = append(all, companion)
			continue
		}
		for _, h := range c.Hosts {
			host := h.Host
			if h.isSocket() {
				host = "localhost"
			}
			all = append(all, net.JoinHostPort(host, port))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// checkCompanions checks the keys for companions.
func (c *Config) checkCompanions() error {
	if err := cmp.Or(checkAddresses("companion", c.Companion), checkAddresses("tracker", c.Tracker)); err != nil {
		return err
	}
	if c.CompanionSSLMode != "" {
		if err := checkSSLMode("companion_sslmode", c.CompanionSSLMode); err != nil {
			return err
		}
	}
	return nil
}

// checkAddresses checks the value of the key companion or tracker.
func checkAddresses(key string, list []string) error {
	for i, companion := range list {
		host, port, err := net.SplitHostPort(companion)
		n, _ := parsePort(port)
		switch valid := companion == autoCompanion || (err == nil && n != 0 && !strings.Contains(host, ",")); {
		case !valid && key == "tracker":
			return keyError(key, "%q is neither host:port, nor :port for that port of each host; helios wal track listens on port 7102", companion)
		case !valid:
			return keyError(key, "%q is neither host:port, nor :port for that port of each host, nor auto", companion)
		}
		if slices.Contains(list[:i], companion) {
			return keyError(key, "%s is named twice", companion)
		}
	}
	return nil
}

// companionTLS returns the TLS settings for the companion at addr, best first. A nil element means
// plain text. The rules are the same as with sslmode for nodes.
func (c *Config) companionTLS(addr string) ([]*tls.Config, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	number, err := parsePort(port)
	if err != nil {
		return nil, err
	}
	own := c.Clone()
	own.template = nil
	delete(own.Params, "sslnegotiation")
	if c.CompanionSSLRootCert != "" && c.CompanionSSLMode == "" {
		own.Params["sslmode"] = "verify-full"
	}
	for key, value := range map[string]string{
		"sslmode": c.CompanionSSLMode, "sslrootcert": c.CompanionSSLRootCert, "sslcert": c.CompanionSSLCert, "sslkey": c.CompanionSSLKey,
	} {
		if value != "" {
			own.Params[key] = value
		}
	}
	conf, err := own.connConfig(Host{host, number})
	if err != nil {
		return nil, fmt.Errorf("companion: %w", err)
	}
	ways := []*tls.Config{conf.TLSConfig}
	for _, f := range conf.Fallbacks {
		ways = append(ways, f.TLSConfig)
	}
	for _, way := range ways {
		if way != nil {
			way.NextProtos = nil
		} else if c.CompanionTokenFile != "" && !isLoopback(host) {
			return nil, keyError("companion_token_file", "the token would go to %s in plain text: set companion_sslmode to require or more", addr)
		}
	}
	return ways, nil
}

// trackerTLS is like companionTLS. A tracker on this machine needs no TLS, unless a key for companions asks for it.
func (c *Config) trackerTLS(addr string) ([]*tls.Config, error) {
	ways, err := c.companionTLS(addr)
	host, _, _ := net.SplitHostPort(addr)
	asksForTLS := cmp.Or(c.CompanionSSLMode, c.CompanionSSLRootCert, c.CompanionSSLCert) != ""
	if err == nil && len(c.Tracker) > 0 && isLoopback(host) && !asksForTLS && !slices.Contains(ways, nil) {
		ways = append(ways, nil)
	}
	return ways, err
}

// parsePort parses a port, which must not be 0.
func parsePort(text string) (uint16, error) {
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("%q is not a port", text)
	}
	return uint16(n), nil
}

// isLoopback reports whether host is localhost or a loopback IP address.
func isLoopback(host string) bool {
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// parseHost parses host, host:port, [IPv6]:port or the directory of a Unix socket.
func parseHost(address string) (Host, error) {
	const want = "want host, host:port, [IPv6]:port or the directory of a Unix socket"
	if address == "" || strings.ContainsAny(address, ", \t\n?#@%") || (strings.LastIndexByte(address, '/') > 0 && address[0] != '/') {
		return Host{}, fmt.Errorf("%q is not a single address: %s", address, want)
	}
	if strings.HasPrefix(address, "/") {
		address = url.PathEscape(address)
	}
	cfg, err := ParseDSN("helios://" + address + "/")
	if err != nil || len(cfg.Hosts) != 1 {
		return Host{}, fmt.Errorf("%q is not an address: %s", address, want)
	}
	return cfg.Hosts[0], nil
}
