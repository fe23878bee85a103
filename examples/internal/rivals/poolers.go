package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/bench/shop"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
)

// PgBouncer does not look at statements, so it has a database for each node. It pools by
// transaction and keeps statements prepared: https://www.pgbouncer.org/config.html.
const pgbouncerConfig = `
[databases]
postgres = host=127.0.0.1 port={primary} user=postgres
replica = host=127.0.0.1 port={replica} user=postgres dbname=postgres

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = {conns}
max_prepared_statements = 200
`

// This follows "Read Query Load Balancing" in the manual of Pgpool-II, for a program with a pool of
// its own. The primary has the weight 0, so that the replica gets every read that Pgpool-II allows.
const pgpoolConfig = `
backend_clustering_mode = streaming_replication
load_balance_mode = on
statement_level_load_balance = on
backend_hostname0 = '127.0.0.1'
backend_port0 = {primary}
backend_weight0 = 0
backend_application_name0 = 'n1'
backend_hostname1 = '127.0.0.1'
backend_port1 = {replica}
backend_weight1 = 1
backend_application_name1 = 'n2'
sr_check_user = 'postgres'
sr_check_period = 1
num_init_children = {conns}

listen_addresses = '127.0.0.1'
port = {port}
pcp_listen_addresses = ''
unix_socket_directories = '{dir}'
pcp_socket_dir = '{dir}'
pid_file_name = '{dir}/pid'
logdir = '{dir}'
pool_passwd = ''
`

func (s *setup) pgbouncer(ctx context.Context) (shop.Client, error) {
	url, err := s.start(ctx, "pgbouncer", pgbouncerConfig)
	if err != nil {
		return nil, err
	}
	writes, err := s.pool(url("postgres"), shop.Workers)
	if err != nil {
		return nil, err
	}
	reads, err := s.pool(url("replica"), shop.Workers)
	return twoPools{shop.DB{DB: writes}, reads}, err
}

// pgpool returns the function that starts Pgpool-II with a setting against stale reads, or none.
func pgpool(setting string) func(*setup, context.Context) (shop.Client, error) {
	return func(s *setup, ctx context.Context) (shop.Client, error) {
		url, err := s.start(ctx, "pgpool", pgpoolConfig+setting+"\n", "--dont-detach", "--config-file")
		if err != nil {
			return nil, err
		}
		dsn := url("postgres")
		if setting != "" {
			// With named statements, Pgpool-II 4.6 applies these settings only to a part of the reads.
			dsn += "&default_query_exec_mode=cache_describe"
		}
		db, err := s.pool(dsn, conns) // each has a connection to each node
		return shop.DB{DB: db}, err
	}
}

// start runs a pooler until s is closed. Its last argument is a file with config. The result gives
// the URL of a database.
func (s *setup) start(ctx context.Context, program, config string, args ...string) (func(string) string, error) {
	dir, err := pgctl.MakeTempDir("helios-" + program + "-")
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, func() error { return os.RemoveAll(dir) })
	port, err := ports.Take()
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, func() error { ports.Give(port); return nil })
	config = strings.NewReplacer("{dir}", dir, "{port}", strconv.Itoa(port), "{conns}", strconv.Itoa(conns),
		"{primary}", portOf(s.cluster.Primary()), "{replica}", portOf(s.cluster.Replicas()[0])).Replace(config)
	file := filepath.Join(dir, "config")
	if err := pgctl.WriteFile(file, config); err != nil {
		return nil, err
	}
	// Only close ends the process: Pgpool-II leaves its shared memory behind if it is killed.
	cmd, err := pgctl.Command(context.WithoutCancel(ctx), dir, filepath.Join(s.poolers, program), append(args, file)...)
	if err != nil {
		return nil, err
	}
	var output strings.Builder
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &output, &output
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	s.closers = append(s.closers, func() error {
		if err := errors.Join(cmd.Process.Signal(os.Interrupt), cmd.Wait()); err != nil {
			return fmt.Errorf("%s: %w\n%s", program, err, &output)
		}
		return nil
	})
	url := func(database string) string {
		return fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable", pgctl.Superuser, port, database)
	}
	return url, awaitLogin(ctx, url("postgres"))
}

func portOf(n *pgtest.Node) string {
	_, port, _ := net.SplitHostPort(n.Addr())
	return port
}

// awaitLogin returns when a pooler accepts connections.
func awaitLogin(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 30*time.Second, errors.New("no login within 30s"))
	defer cancel()
	for {
		conn, err := pgx.Connect(ctx, url)
		if err == nil {
			return conn.Close(ctx)
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), err)
		}
	}
}
