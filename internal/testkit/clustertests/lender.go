package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// ownDatabase is the database of the lender's own connections. Tests use the database postgres.
const ownDatabase = "lender"

// A lender lends clusters to the processes of tests; see [pgtest.LenderVar]. One test at a time has a
// cluster, and each gets a new database.
type lender struct {
	listener net.Listener
	serving  sync.WaitGroup

	mu   sync.Mutex
	idle []*pgtest.Cluster // guarded by mu
}

// startLender listens at a Unix socket. It starts no cluster before a test asks for one.
func startLender(ctx context.Context, socket string) (*lender, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return nil, err
	}
	l := &lender{listener: listener}
	l.serving.Go(func() {
		for loan, err := listener.Accept(); err == nil; loan, err = listener.Accept() {
			l.serving.Go(func() {
				if err := errors.Join(l.lend(ctx, loan), loan.Close()); err != nil {
					fmt.Fprintln(os.Stderr, "clustertests: a shared cluster is not used again:", err)
				}
			})
		}
	})
	return l, nil
}

// Close ends all clusters. It waits until the tests have returned them.
func (l *lender) Close() error {
	err := l.listener.Close()
	l.serving.Wait()
	for _, c := range l.idle {
		err = errors.Join(err, c.Close())
	}
	return err
}

// lend serves one test.
func (l *lender) lend(ctx context.Context, loan net.Conn) error {
	var replicas int
	if _, err := fmt.Fscanln(loan, &replicas); err != nil {
		return err
	}
	c, err := l.take(ctx, replicas)
	if err != nil {
		fmt.Fprint(loan, strings.ReplaceAll(err.Error(), "\n", "; ")) // without a line end, it is no list of addresses
		return err
	}
	var addrs []string
	for _, n := range c.Nodes {
		addrs = append(addrs, n.Addr())
	}
	fmt.Fprintln(loan, strings.Join(addrs, " "))
	_, _ = io.Copy(io.Discard, loan) // an error also means that the test has ended
	if err := renew(ctx, c); err != nil {
		return errors.Join(err, c.Close())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.idle = append(l.idle, c)
	return nil
}

// take returns an idle cluster with this number of replicas, or a new one.
func (l *lender) take(ctx context.Context, replicas int) (*pgtest.Cluster, error) {
	l.mu.Lock()
	i := slices.IndexFunc(l.idle, func(c *pgtest.Cluster) bool { return len(c.Replicas()) == replicas })
	if i < 0 {
		l.mu.Unlock()
		return pgtest.Start(ctx, pgtest.Options{Replicas: replicas, Database: ownDatabase})
	}
	defer l.mu.Unlock()
	c := l.idle[i]
	l.idle = slices.Delete(l.idle, i, i+1)
	return c, nil
}

// leftovers names what a test has changed on a server outside of its database.
const leftovers = `SELECT concat_ws(', ',
	(SELECT 'the role ' || min(rolname) FROM pg_roles WHERE oid >= 16384),
	(SELECT 'the database ' || min(datname) FROM pg_database WHERE datname NOT IN ('postgres', 'template0', 'template1', current_database())),
	(SELECT 'the setting ' || min(setconfig[1]) FROM pg_db_role_setting WHERE setdatabase = 0),
	(SELECT 'the setting ' || min(name) FROM pg_file_settings WHERE sourcefile LIKE '%/postgresql.auto.conf'),
	(SELECT 'the slot ' || min(slot_name::text) FROM pg_replication_slots),
	CASE WHEN NOT pg_is_in_recovery() THEN NULL WHEN pg_is_wal_replay_paused() THEN 'a paused replay' END)`

// renew replaces the database postgres by an empty one. It fails if the last test has changed more.
func renew(ctx context.Context, c *pgtest.Cluster) error {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("the database was not replaced within a minute"))
	defer cancel()
	for _, n := range c.Nodes {
		left, err := pgtest.Value[string](ctx, n, leftovers)
		if err != nil {
			return err
		}
		if left != "" {
			return fmt.Errorf("a test with Options.Shared has left %s on %s", left, n.Name)
		}
	}
	for _, statement := range []string{"DROP DATABASE postgres WITH (FORCE)", "CREATE DATABASE postgres TEMPLATE template0"} {
		if err := c.Primary().Exec(ctx, statement); err != nil {
			return err
		}
	}
	return c.WaitCaughtUp(ctx)
}
