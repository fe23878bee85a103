package main

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

// The replica's replay is paused before a commit to another table, so that it can answer only with the tracker.
func TestWALTrackServesOnlyDriversWithItsToken(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	authority, err := pgtest.NewAuthority()
	pgtest.OK(t, err)
	certificate, key, err := authority.Issue("127.0.0.1")
	pgtest.OK(t, err)
	file := func(name string, content []byte) string { return must.TempFile(t, name, content) }
	port, err := ports.Take()
	pgtest.OK(t, err)
	defer ports.Give(port)
	address, token := fmt.Sprint("127.0.0.1:", port), file("token", []byte("0123456789abcdef0123456789abcdef\n"))
	args := []string{"wal", "track", "--source", c.Primary().DSN(), "--listen", address, "--token_file", token, "--tls_cert", file("cert", certificate), "--tls_key", file("key", key)}
	tracking, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		_, _, log := runHelios(tracking, "", args...)
		t.Log(log)
	})
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE busy (n int); CREATE TABLE quiet (n int)"))
	keys := []string{"consistency=global", "tracker=" + address, "companion_sslrootcert=" + file("ca", authority.PEM())}
	reader := func(tokenFile string) (onReplica func() bool) {
		db, err := sql.Open("helios", c.DSN(append(keys, "companion_token_file="+tokenFile)...))
		pgtest.OK(t, err)
		t.Cleanup(func() { db.Close() })
		return func() (replica bool) {
			pgtest.OK(t, db.QueryRowContext(ctx, "SELECT pg_is_in_recovery() FROM (SELECT count(*) FROM quiet) q").Scan(&replica))
			return replica
		}
	}
	right, wrong := reader(token), reader(file("wrong", []byte("fedcba9876543210fedcba9876543210")))
	pgtest.OK(t, c.Primary().Exec(ctx, "CHECKPOINT")) // it lists the running transactions
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	pgtest.OK(t, c.Nodes[1].Exec(ctx, "SELECT pg_wal_replay_pause()"))
	pgtest.OK(t, c.Primary().Exec(ctx, "INSERT INTO busy VALUES (1)"))
	for served := 0; served < 20; pgtest.OK(t, wait.For(ctx, 10*time.Millisecond)) {
		if right() {
			served++
		}
		if wrong() {
			t.Fatal("a driver with the wrong token has read on the replica")
		}
	}
}
