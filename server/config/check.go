package config

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/server/internal/pgconfig"
	"github.com/heliosdb/helios/wal/relay"
)

// Limits of the settings.
const (
	shortLease         = time.Second // a shorter lease causes a warning
	checksPerLease     = 4           // health checks in a lease, to notice a hung PostgreSQL
	heartbeatsPerLease = 4           // heartbeats in a lease, to replace a lost leader
	electionsPerLease  = 2           // elections in a lease; a shorter lease expires when the leader changes
	smallestBatch      = 8 << 10
	largestBatch       = 1 << 20
	largestPriority    = 1000
	longestDelay       = 24 * 24 * time.Hour // recovery_min_apply_delay has at most INT_MAX milliseconds (guc_tables.c)
)

// nodeName matches the permitted names of nodes. They appear in SQL, in URLs and in file
// names.
var nodeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)

func makeAbsolute(path *string) {
	if absolute, err := filepath.Abs(*path); err == nil && *path != "" {
		*path = absolute
	}
}

// derive sets the settings that have a default derived from others, and makes paths
// absolute.
func (c *Config) derive() {
	if c.State == "" && c.PGData != "" {
		c.State = filepath.Clean(c.PGData) + ".helios"
	}
	for _, path := range []*string{&c.PGData, &c.State, &c.TLS, &c.TokenFile, &c.ReadTokenFile, &c.OnRoleChange} {
		makeAbsolute(path)
	}
	dirs := filepath.SplitList(c.PGBin)
	if _, err := os.Stat(c.PGBin); err == nil { // one directory may have a colon in its name
		dirs = []string{c.PGBin}
	}
	for i := range dirs {
		makeAbsolute(&dirs[i])
	}
	c.PGBin = strings.Join(dirs, string(filepath.ListSeparator))
	host, _, err := net.SplitHostPort(c.Listen)
	if c.Advertise == "" && err == nil && !isAnyAddress(host) {
		c.Advertise = c.Listen
	}
	if host, _, err := net.SplitHostPort(c.Advertise); c.Postgres == "" && err == nil && !c.Witness {
		c.Postgres = net.JoinHostPort(host, "5432")
	}
}

// isAnyAddress reports whether host stands for all addresses of the machine, as in
// 0.0.0.0:7101. Such a host cannot be advertised.
func isAnyAddress(host string) bool {
	ip := net.ParseIP(host)
	return host == "" || (ip != nil && ip.IsUnspecified())
}

// isLoopback reports whether only this machine can reach host.
func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || (ip != nil && ip.IsLoopback())
}

// Check returns all errors in the settings, each with the name of the setting and a
// remedy.
func (c *Config) Check() error {
	return errors.Join(c.checkNode(), c.checkInitdb(), c.checkPostgresListen(), c.checkAddresses(), c.checkTransport(), c.checkTuning(), c.Settings.Check(), c.checkOwnLease())
}

// checkNode checks the identity and the directories of the node.
func (c *Config) checkNode() error {
	for _, pattern := range c.AllowParameters {
		if err := pgconfig.CheckPattern(pattern); err != nil {
			return fmt.Errorf("allow_parameters: %w", err)
		}
	}
	switch {
	case c.Name == "":
		return errors.New("name: not set; choose a permanent name, such as --name n1")
	case !nodeName.MatchString(c.Name):
		return fmt.Errorf("name: %q is not a valid name for a node; use letters, digits, dots, dashes and underscores", c.Name)
	case strings.EqualFold(c.Name, "helios"):
		return errors.New("name: helios is reserved for the companion's own connections to PostgreSQL; choose another name")
	case c.Witness && c.PGData != "":
		return errors.New("pgdata: a witness has no PostgreSQL; remove pgdata or witness")
	case c.Witness && c.NonVoter:
		return errors.New("nonvoter: a witness does nothing but vote; remove nonvoter or witness")
	case c.Witness && c.ApplyDelay != 0:
		return errors.New("apply_delay: a witness has no PostgreSQL; remove apply_delay or witness")
	case c.ApplyDelay < 0 || c.ApplyDelay > longestDelay || c.ApplyDelay%time.Millisecond != 0:
		return fmt.Errorf("apply_delay: is %v; must be whole milliseconds from 0 to %v", c.ApplyDelay, longestDelay)
	case c.Witness && c.State == "":
		return errors.New("state: not set; a witness needs a directory for its own files, such as --state /var/lib/helios")
	case !c.Witness && c.PGData == "":
		return errors.New("pgdata: not set; give PostgreSQL's data directory, which may be empty, or use --witness")
	case c.Witness:
		return nil
	case c.State == c.PGData || strings.HasPrefix(c.State, c.PGData+string(filepath.Separator)):
		return errors.New("state: is inside pgdata, which pg_rewind and clones overwrite; choose a directory outside of it")
	case c.Superuser == "":
		return errors.New("superuser: is empty; give a superuser of PostgreSQL, such as postgres")
	case c.Priority < 0 || c.Priority > largestPriority:
		return fmt.Errorf("priority: is %d; must be from 0 to %d; to exclude a node from promotion, use nocandidate", c.Priority, largestPriority)
	}
	return nil
}

// checkAddresses checks the addresses.
func (c *Config) checkAddresses() error {
	if err := checkAddress("listen", c.Listen); err != nil {
		return err
	}
	if err := checkAddress("logical_listen", c.LogicalListen); c.LogicalListen != "" && err != nil {
		return err
	}
	if c.Advertise == "" {
		return fmt.Errorf("advertise: not set, and other machines cannot use %s; give an address at which they reach this machine, such as --advertise db1:7101", c.Listen)
	}
	if err := checkAddress("advertise", c.Advertise); err != nil {
		return err
	}
	if err := checkAddress("postgres", c.Postgres); !c.Witness && err != nil {
		return err
	}
	if err := c.checkOthers(); err != nil {
		return err
	}
	if host, _, err := net.SplitHostPort(c.Advertise); err != nil || isAnyAddress(host) {
		return fmt.Errorf("advertise: other machines cannot use %s; give an address at which they reach this machine", c.Advertise)
	}
	if !c.Witness && c.Postgres == c.Advertise {
		return errors.New("postgres: is the companion's own address; PostgreSQL needs a different port")
	}
	return nil
}

// checkOthers checks the addresses of the other companions.
func (c *Config) checkOthers() error {
	if len(c.Peers) > 0 && len(c.Join) > 0 {
		return errors.New("peers: contradicts join; remove one of them")
	}
	for _, join := range c.Join {
		if err := checkAddress("join", join); err != nil {
			return err
		}
	}
	for i, peer := range c.Peers {
		if err := checkAddress("peers", peer); err != nil {
			return err
		}
		if slices.Contains(c.Peers[:i], peer) {
			return fmt.Errorf("peers: %s is listed twice; list each companion once", peer)
		}
	}
	return nil
}

// checkAddress requires the form host:port.
func checkAddress(key, address string) error {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("%s: %q is not host:port", key, address)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%s: %q has no port between 1 and 65535", key, address)
	}
	return nil
}

// checkTransport checks that the port is protected by TLS where other machines can reach
// it.
func (c *Config) checkTransport() error {
	host, _, _ := net.SplitHostPort(c.Listen) // checkAddresses reports a wrong address
	switch {
	case c.TLS != "" && c.Insecure:
		return errors.New("insecure: contradicts tls; remove one of them")
	case c.TLS == "" && !c.Insecure && !isLoopback(host):
		return fmt.Errorf("tls: not set, and other machines can reach %s; create certificates with helios cert and give their directory with --tls, or use --insecure", c.Listen)
	}
	return nil
}

// checkTuning checks the sizes and intervals of this node.
func (c *Config) checkTuning() error {
	for _, k := range []struct {
		name  string
		value time.Duration
	}{
		{"health_check_interval", c.HealthCheckInterval},
		{"health_check_timeout", c.HealthCheckTimeout},
		{"lag_monitor_interval", c.LagMonitorInterval},
	} {
		if k.value < 10*time.Millisecond {
			return fmt.Errorf("%s: is %s; must be 10ms or more", k.name, formatDuration(k.value))
		}
	}
	switch {
	case c.HardStopGrace < 100*time.Millisecond:
		return fmt.Errorf("hard_stop_grace: is %s; must be 100ms or more; to keep a primary running that is cut off, use fencing = relaxed", formatDuration(c.HardStopGrace))
	case c.OnRoleChange != "" && c.HookTimeout < 100*time.Millisecond:
		return fmt.Errorf("hook_timeout: is %s; must be 100ms or more", formatDuration(c.HookTimeout))
	case c.LagThreshold < 0:
		return errors.New("lag_threshold: must not be negative")
	case c.WALBufferSize < relay.MinBufferSize && !c.Witness: // a witness has no relay
		return fmt.Errorf("wal_buffer_size: must be %dMB or more", relay.MinBufferSize>>20)
	case c.WALBatchSize < smallestBatch || c.WALBatchSize > largestBatch:
		return errors.New("wal_batch_size: must be from 8kB to 1MB")
	case int64(c.WALBatchSize) > c.WALBufferSize:
		return errors.New("wal_batch_size: is larger than wal_buffer_size; reduce it")
	}
	return nil
}

// checkOwnLease checks the lease in the configuration. If the companion joins a cluster, the lease
// of that cluster applies instead. The configured lease is then compared only with the interval of
// the health checks.
func (c *Config) checkOwnLease() error {
	if !c.createsCluster() {
		return c.checkHealth(c.Settings.Lease)
	}
	return c.CheckLease(c.Settings.Lease)
}

// CheckLease returns an error if a lease conflicts with the settings of this node. The
// lease may be the present or a future one of the cluster.
func (c *Config) CheckLease(lease time.Duration) error {
	if err := c.checkHealth(lease); err != nil {
		return err
	}
	timings, err := consensus.TimingsOf(string(c.Network))
	if err != nil {
		return fmt.Errorf("network: %w", err)
	}
	if needed := electionsPerLease * timings.Election; lease <= needed {
		return fmt.Errorf("lease: is %s; with network = %s it must be more than %s, or it expires whenever the leader changes; increase lease, %s is enough",
			formatDuration(lease), c.Network, formatDuration(needed), formatDuration(heartbeatsPerLease*timings.Heartbeat))
	}
	return nil
}

// checkHealth checks that a lease is long enough for several health checks of PostgreSQL.
func (c *Config) checkHealth(lease time.Duration) error {
	if needed := checksPerLease * c.HealthCheckInterval; lease < needed {
		return fmt.Errorf("lease: is %s; must be at least %d times health_check_interval (%s), so that a hung PostgreSQL is noticed within a lease; increase lease to %s, or reduce health_check_interval",
			formatDuration(lease), checksPerLease, formatDuration(c.HealthCheckInterval), formatDuration(needed))
	}
	return nil
}

// createsCluster reports whether the companion may create a new cluster, which then has these
// settings.
func (c *Config) createsCluster() bool { return len(c.Join) == 0 }

// NeedsConsent reports whether a node accepts a parameter of the cluster only if allow_parameters names it.
func NeedsConsent(parameter string) bool { return !pgconfig.IsOpen(parameter) }
