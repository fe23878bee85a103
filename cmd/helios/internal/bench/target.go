package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/bench/pgcanned"
	"github.com/heliosdb/helios/internal/bench/rivals"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/wait"
)

// benchTarget is the cluster for a benchmark, with its table.
type benchTarget struct {
	base   rivals.Options
	server string // description for the report

	seen        *helios.Session                        // the session of the workload "check"
	sessionRead func(*rivals.Driver) rivals.Operation  // reads in that session
	advance     func(ctx context.Context, i int) error // moves the session to a WAL position that no replica is known to have; nil in memory, where sessionRead does this

	db       *sql.DB // for queries that are not measured; nil if the cluster is in memory
	cluster  *helios.Cluster
	local    *pgtest.Cluster // servers that the benchmark has started; nil if there are none
	link     time.Duration   // what each round trip to them takes longer
	replicas []string
	made     bool  // true if the benchmark has created the schema, or may have
	remains  error // why the schema may still exist
}

// options returns the options of the drivers for the given number of clients.
func (a *benchTarget) options(clients int) *rivals.Options {
	o := a.base
	o.Clients = clients
	return &o
}

// memoryTarget returns a primary and a replica in memory.
func memoryTarget(conns int) (*benchTarget, error) {
	c := pgcanned.NewCluster(2)
	// Probe only at the start: a probe costs as much as a statement.
	cfg, err := helios.ParseDSN(c.DSN("helios", "probe_interval=1h"))
	if err != nil {
		return nil, err
	}
	seen := helios.NewSession()
	inSession := helios.WithSession(context.Background(), seen)
	return &benchTarget{
		base:   rivals.Options{Config: cfg, Primary: cfg.Hosts[0], Conns: conns, Rows: 1, Dial: c.Dial, Lookup: c.Lookup},
		server: "a server in memory",
		seen:   seen,
		sessionRead: func(d *rivals.Driver) rivals.Operation {
			return func(_ context.Context, i int) error {
				seen.Advance(helios.Token{SystemID: pgcanned.SystemID, Timeline: pgcanned.Timeline, LSN: c.Grow()})
				return d.Read(inSession, i)
			}
		},
	}, nil
}

// localTarget starts a primary on this machine, and a replica unless oneServer is true. close stops them.
// Each round trip takes longer by link.
func localTarget(ctx context.Context, conns int, oneServer bool, link time.Duration, says io.Writer) (*benchTarget, error) {
	const drivers, spare = 5, 20
	const least = 100 // a standby does not start with less than the value of initdb
	replicas, servers := 1, "a primary and a replica"
	if oneServer {
		replicas, servers = 0, "a server"
	}
	fmt.Fprintf(says, "bench: starting %s in a temporary directory\n", servers)
	cluster, err := pgtest.Start(ctx, pgtest.Options{
		Replicas: replicas, Proxied: link > 0, Settings: map[string]string{"max_connections": strconv.Itoa(max(drivers*conns+spare, least))},
	})
	if err != nil {
		return nil, err
	}
	cfg, err := helios.ParseDSN(cluster.DSN())
	if err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	a, err := dsnTarget(ctx, cfg, conns, says)
	if err != nil {
		return a, errors.Join(err, cluster.Close())
	}
	a.local, a.link = cluster, link
	if link > 0 {
		a.server += fmt.Sprintf(", %v more for each round trip", link)
		for _, n := range cluster.Nodes {
			n.Proxy.Delay(link / 2)
		}
	}
	return a, nil
}

// delayReplay makes the replicas of a local cluster replay each commit after lag.
func (a *benchTarget) delayReplay(ctx context.Context, lag time.Duration) error {
	if lag == 0 {
		return nil
	}
	a.server += fmt.Sprintf(", %v of lag", lag)
	for _, n := range a.local.Replicas() {
		if err := a.local.Lag(ctx, n, lag); err != nil {
			return err
		}
	}
	return nil
}

// Objects that are created on a real cluster.
const (
	Schema    = rivals.Schema
	benchRows = 1000
)

// Time limits of the preparation and the clean-up.
const (
	setUpTimeout   = time.Minute
	cleanUpTimeout = 30 * time.Second
)

// errSchemaExists means that another benchmark may be running.
var errSchemaExists = errors.New("the schema " + Schema + " already exists: another benchmark is running, or one was killed")

// dsnTarget creates the table on the cluster of cfg and waits until all replicas have it.
func dsnTarget(ctx context.Context, cfg *helios.Config, conns int, says io.Writer) (a *benchTarget, err error) {
	own := cfg.Clone() // for queries that are not measured
	own.Consistency, own.LSN, own.TargetSessionAttrs = helios.PerSession, helios.LSNEager, helios.TargetAny
	connector, err := helios.NewConnector(own)
	if err != nil {
		return nil, err
	}
	a = &benchTarget{
		base: rivals.Options{Config: cfg, Conns: conns, Rows: benchRows},
		seen: helios.NewSession(), db: sql.OpenDB(connector), cluster: connector.Cluster(),
	}
	a.sessionRead = func(d *rivals.Driver) rivals.Operation {
		return func(ctx context.Context, i int) error { return d.Read(helios.WithSession(ctx, a.seen), i) }
	}
	a.advance = a.writeAndAwait
	limited, cancel := context.WithTimeoutCause(ctx, setUpTimeout, fmt.Errorf("the cluster was not ready within %v", setUpTimeout))
	defer cancel()
	if err := a.setUp(limited, says); err != nil {
		if cause := context.Cause(limited); cause != nil {
			err = cause
		}
		return a, errors.Join(err, a.close(ctx))
	}
	return a, nil
}

// setUp finds the primary and creates the table.
func (a *benchTarget) setUp(ctx context.Context, says io.Writer) error {
	if err := a.look(ctx); err != nil {
		return err
	}
	fmt.Fprintf(says, "bench: creating the schema %s with a table of %d rows on %s; it is dropped at the end\n", Schema, benchRows, a.base.Primary)
	if err := a.makeSchema(ctx); err != nil {
		return err
	}
	if _, err := a.db.ExecContext(ctx, rivals.CreateSQL); err != nil {
		return err
	}
	if _, err := a.db.ExecContext(ctx, rivals.FillSQL, benchRows); err != nil {
		return err
	}
	if _, err := a.db.ExecContext(ctx, rivals.CreateLockedSQL); err != nil {
		return err
	}
	if _, err := a.db.ExecContext(ctx, "VACUUM ANALYZE "+Schema+".users"); err != nil {
		return err
	}
	return a.awaitReplicas(ctx)
}

// look finds the primary and the replicas.
func (a *benchTarget) look(ctx context.Context) error {
	// This call waits until every node has answered or failed.
	_, err := a.cluster.ReplicaForRead(ctx, a.base.Config.Balance)
	if err != nil && !errors.Is(err, helios.ErrNoReplica) {
		return err
	}
	status := a.cluster.Status()
	if status.Primary == "" {
		var reasons []string
		for _, n := range status.Nodes {
			reasons = append(reasons, strings.TrimSpace(n.Name+" is "+n.State+" "+n.Reason))
		}
		return fmt.Errorf("no node is a primary that takes writes: %s; see helios ping", strings.Join(reasons, "; "))
	}
	for i := range status.Nodes {
		n := &status.Nodes[i]
		if n.Name == status.Primary {
			a.server = fmt.Sprintf("PostgreSQL %d.%d", n.Version/10000, n.Version%10000)
		} else if n.Healthy {
			a.replicas = append(a.replicas, n.Name)
		}
	}
	a.server += ", " + cli.Count(len(a.replicas), "replica")
	i := slices.IndexFunc(a.base.Config.Hosts, func(h helios.Host) bool { return h.String() == status.Primary })
	if i < 0 {
		return fmt.Errorf("the primary %s is not in the DSN", status.Primary)
	}
	a.base.Primary = a.base.Config.Hosts[i]
	return nil
}

// makeSchema creates the schema. It is an error if the schema exists.
func (a *benchTarget) makeSchema(ctx context.Context) error {
	var there bool
	const ask = "SELECT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = $1)"
	if err := a.db.QueryRowContext(helios.Primary(ctx), ask, Schema).Scan(&there); err != nil {
		return err
	}
	if there {
		return errSchemaExists
	}
	_, err := a.db.ExecContext(ctx, "CREATE SCHEMA "+Schema)
	// If the outcome is unknown, the schema may exist, so close must drop it.
	a.made = err == nil || errors.Is(err, helios.ErrOutcomeUnknown)
	return err
}

// replicaPollInterval is the interval at which a replica is queried.
const replicaPollInterval = time.Millisecond

// awaitReplicas waits until every replica has replayed all writes of this handle.
func (a *benchTarget) awaitReplicas(ctx context.Context) error {
	token := a.cluster.Token()
	for _, name := range a.replicas {
		for there := false; !there; {
			row := a.db.QueryRowContext(helios.Node(ctx, name), "SELECT pg_catalog.pg_last_wal_replay_lsn() >= $1::text::pg_lsn", token.LSN.String())
			if err := row.Scan(&there); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			if there {
				break
			}
			if err := wait.For(ctx, replicaPollInterval); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeAndAwait writes a row and waits until all replicas have the row. Then it moves the session of
// the workload "check" to the WAL position of that write.
func (a *benchTarget) writeAndAwait(ctx context.Context, i int) error {
	if _, err := a.db.ExecContext(ctx, rivals.TouchSQL, 1+i%benchRows); err != nil {
		return err
	}
	if err := a.awaitReplicas(ctx); err != nil {
		return err
	}
	a.seen.Advance(a.cluster.Token())
	return nil
}

// close removes what the benchmark has created, even if ctx has ended.
func (a *benchTarget) close(ctx context.Context) error {
	if a.db == nil {
		return nil
	}
	if a.made {
		a.remains = a.drop(context.WithoutCancel(ctx))
		a.made = a.remains != nil
	}
	err := errors.Join(a.remains, a.db.Close())
	if a.local != nil {
		a.remains = a.local.Close() // this removes the schema too
		err = a.remains
	}
	return err
}

// drop drops the schema.
func (a *benchTarget) drop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cleanUpTimeout)
	defer cancel()
	if _, err := a.db.ExecContext(ctx, "DROP SCHEMA IF EXISTS "+Schema+" CASCADE"); err != nil {
		return fmt.Errorf("the schema %s may still exist: %w", Schema, err)
	}
	return nil
}
