package pgtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// Options describe a cluster. The zero value is a single primary.
type Options struct {
	Replicas int               // in addition to the primary; all stream from it
	Settings map[string]string // for postgresql.conf on every node; they override DefaultSettings
	Proxied  bool              // put a Proxy in front of every node; Cluster.DSN uses the proxies
	Database string            // created if it is not "postgres"; "" means "postgres"
	Foreign  bool              // the system identifier differs from that of clusters without Foreign
	TLS      bool              // clients must use TLS and SCRAM-SHA-256; $HELIOS_TEST_TLS=1 sets it for every cluster

	// Shared lets the test borrow running servers, with an empty database. No other test uses them at
	// the same time. The test must not control them, and must change nothing outside of its database.
	// Without a lender, or with options other than Replicas and Proxied, the servers are new.
	Shared bool
}

// mayBorrow reports whether shared servers are as the options describe them.
func (o Options) mayBorrow() bool {
	ordinary := len(o.Settings) == 0 && o.Database == "" && !o.Foreign
	return o.Shared && ordinary
}

// defaultDatabase is the database that every server has.
const defaultDatabase = "postgres"

// DefaultSettings returns the default settings of nodes. Servers are small, do not sync the disk,
// reconnect quickly, and can be promoted and rewound.
func DefaultSettings() map[string]string {
	return map[string]string{
		"fsync":                       "off",
		"hot_standby":                 "on",
		"jit":                         "off",
		"max_connections":             "100",
		"max_replication_slots":       "20",
		"max_wal_senders":             "20",
		"shared_buffers":              "16MB",
		"wal_keep_size":               "256MB",
		"wal_level":                   "replica",
		"wal_log_hints":               "on",
		"wal_retrieve_retry_interval": "100ms",
	}
}

// Cluster is a running primary and its replicas. It is safe for concurrent use.
//
// The cluster knows only promotions that were made with its own methods.
type Cluster struct {
	Nodes []*Node // n1, n2, …; the first primary is Nodes[0]

	fleet    Fleet
	database string
	tls      *TLS // nil if clients do not use TLS
	closing  sync.Once
	closed   error // guarded by closing

	mu      sync.Mutex
	primary *Node // guarded by mu
}

// Start starts a cluster and returns when every replica streams from the primary and has caught up.
// The caller must close it. Without PostgreSQL the error is [ErrUnavailable].
func Start(ctx context.Context, o Options) (*Cluster, error) {
	provider, err := chosenProvider(ctx)
	if err != nil {
		return nil, err
	}
	secure, err := chosenTLS(o)
	if err != nil {
		return nil, fmt.Errorf("pgtest: %w", err)
	}
	var fleet Fleet
	plain := provider == localProvider{} && secure == nil // like the lender's servers
	if lender := os.Getenv(LenderVar); lender != "" && plain && o.mayBorrow() {
		fleet, err = borrow(ctx, lender, o.Replicas)
	} else {
		fleet, err = provider.Fleet(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("pgtest: %w", err)
	}
	c := &Cluster{fleet: fleet, database: defaultDatabase, tls: secure, Nodes: make([]*Node, 1+o.Replicas)}
	if err := c.launch(ctx, o); err != nil {
		return nil, errors.Join(fmt.Errorf("pgtest: %w", err), c.Close())
	}
	return c, nil
}

// chosenTLS returns the TLS configuration if o or the environment requires TLS, and nil otherwise.
func chosenTLS(o Options) (*TLS, error) {
	everywhere, err := TLSWanted()
	if err != nil || (!everywhere && !o.TLS) {
		return nil, err
	}
	return run.sharedTLS()
}

// launch starts the primary and then all replicas at once.
func (c *Cluster) launch(ctx context.Context, o Options) error {
	first, err := c.launchNode(ctx, 0, o)
	if err != nil {
		return err
	}
	c.primary = first
	database := cmp.Or(o.Database, defaultDatabase)
	if database != defaultDatabase {
		if err := first.Exec(ctx, "CREATE DATABASE "+pgx.Identifier{database}.Sanitize()); err != nil {
			return err
		}
	}
	replicas, launching := errgroup.WithContext(ctx)
	for n := range o.Replicas {
		replicas.Go(func() error {
			_, err := c.launchNode(launching, n+1, o)
			return err
		})
	}
	if err := replicas.Wait(); err != nil {
		return err
	}
	if err := c.WaitCaughtUp(ctx); err != nil {
		return err
	}
	// At this point, all nodes have the database.
	c.database = database
	return nil
}

// nodeName returns the name of node number n.
func nodeName(n int) string { return "n" + strconv.Itoa(n+1) }

// launchNode starts node number n. Number 0 is the primary, the others are its replicas.
func (c *Cluster) launchNode(ctx context.Context, n int, o Options) (*Node, error) {
	node := &Node{Name: nodeName(n), cluster: c}
	spec := ServerSpec{Name: node.Name, Settings: DefaultSettings(), Foreign: o.Foreign, TLS: c.tls}
	maps.Copy(spec.Settings, o.Settings)
	if n > 0 {
		spec.Upstream = c.Nodes[0].server
	}
	var err error
	node.server, err = c.fleet.Launch(ctx, spec)
	if err != nil {
		return nil, err
	}
	c.Nodes[n] = node
	if o.Proxied {
		node.Proxy, err = StartProxy(node.server.Addr())
	}
	return node, err
}

// Close ends all nodes and proxies and removes their files. When it returns, nothing of the cluster
// is left. It may be called more than once.
func (c *Cluster) Close() error {
	c.closing.Do(func() {
		for _, n := range c.Nodes {
			if n != nil && n.Proxy != nil {
				c.closed = errors.Join(c.closed, n.Proxy.Close())
			}
		}
		c.closed = errors.Join(c.closed, c.fleet.Close())
	})
	return c.closed
}

// Primary returns the node that was promoted last, or the first node. It may be down.
func (c *Cluster) Primary() *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.primary
}

// Replicas returns all nodes except the primary, running or not.
func (c *Cluster) Replicas() []*Node {
	primary := c.Primary()
	var replicas []*Node
	for _, n := range c.Nodes {
		if n != primary {
			replicas = append(replicas, n)
		}
	}
	return replicas
}

// Database returns the database in the cluster's DSNs.
func (c *Cluster) Database() string { return c.database }

// TLS returns the TLS configuration for clients, or nil if they do not use TLS.
func (c *Cluster) TLS() *TLS { return c.tls }

// DSN returns a superuser's helios:// URL of all nodes, through their proxies if there are any.
// Each parameter is a key=value pair, such as "consistency=session". If two parameters have the
// same key, the last one is used.
func (c *Cluster) DSN(params ...string) string { return c.DSNAs(pgctl.Superuser, params...) }

// DSNAs is like DSN, for a user that CreateUser has created.
func (c *Cluster) DSNAs(user string, params ...string) string {
	return c.url("helios", user, addrs(c.Nodes), params)
}

// DSNOf is like DSN, for some of the nodes in the given order.
func (c *Cluster) DSNOf(nodes []*Node, params ...string) string {
	return c.url("helios", pgctl.Superuser, addrs(nodes), params)
}

func addrs(nodes []*Node) string {
	hosts := make([]string, len(nodes))
	for i, n := range nodes {
		hosts[i] = n.Addr()
	}
	return strings.Join(hosts, ",")
}

// url returns the DSN of a user of the cluster, with the password if there is one.
func (c *Cluster) url(scheme, user, hosts string, params []string) string {
	who := url.User(user)
	if c.tls != nil {
		who = url.UserPassword(user, c.tls.Password)
	}
	var keys []string
	values := map[string]string{}
	for _, p := range slices.Concat(c.tls.params(), params) {
		key, value, _ := strings.Cut(p, "=")
		if _, again := values[key]; !again {
			keys = append(keys, key)
		}
		values[key] = value
	}
	query := make([]string, len(keys))
	for i, key := range keys {
		pair := url.QueryEscape(key) + "=" + url.QueryEscape(values[key])
		query[i] = strings.ReplaceAll(pair, "+", "%20") // helios and libpq do not read a plus sign as a space
	}
	return fmt.Sprintf("%s://%s@%s/%s?%s", scheme, who, hosts, url.PathEscape(c.database), strings.Join(query, "&"))
}

// CreateUser creates a user that may log in. The attributes are SQL, such as "IN ROLE pg_monitor".
// It does not wait until the user exists on the replicas.
func (c *Cluster) CreateUser(ctx context.Context, name, attributes string) error {
	create := "CREATE USER " + pgx.Identifier{name}.Sanitize() + " " + attributes
	if c.tls != nil {
		create += " PASSWORD '" + c.tls.Password + "'"
	}
	return c.Primary().Exec(ctx, create)
}
