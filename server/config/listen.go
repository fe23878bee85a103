package config

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strings"
)

// ListenAddresses returns listen_addresses for a server that the companion creates or clones.
func (c *Config) ListenAddresses() string {
	host, _, _ := net.SplitHostPort(c.Postgres) // checkAddresses reports a wrong address
	switch {
	case len(c.PostgresListen) > 0:
		return strings.Join(c.PostgresListen, ",")
	case isLoopback(host), c.TLS == "" && !c.Insecure:
		return host
	}
	return "*" // the host may be an address that this machine does not have, such as that of a NAT
}

// hostName matches the characters of a host name.
var hostName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]*$`)

// checkPostgresListen checks the form of the addresses on which PostgreSQL listens.
func (c *Config) checkPostgresListen() error {
	for _, host := range c.PostgresListen {
		if ip, err := netip.ParseAddr(host); (err != nil || ip.Zone() != "") && host != "*" && !hostName.MatchString(host) {
			return fmt.Errorf("postgres_listen: %q is not *, a host name or an IP address; give no port, which is part of the setting postgres", host)
		}
	}
	return nil
}
