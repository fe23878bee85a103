package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

func TestSharedServersServeOneTestAtATime(t *testing.T) {
	tier.Quick(t)
	dir, err := pgctl.MakeTempDir("helios-") // the path of t.TempDir is too long for a Unix socket
	must.OK(t, err)
	defer os.RemoveAll(dir)
	ctx, socket := pgtest.Context(t), filepath.Join(dir, "lender")
	l, err := startLender(ctx, socket)
	must.OK(t, err)
	defer func() { must.OK(t, l.Close()) }()
	t.Setenv(pgtest.LenderVar, socket)
	t.Setenv("HELIOS_TEST_TLS", "")
	borrow := func() *pgtest.Cluster {
		c, err := pgtest.Start(ctx, pgtest.Options{Shared: true})
		must.OK(t, err)
		return c
	}

	first := borrow()
	defer first.Close()
	must.OK(t, first.Primary().Exec(ctx, "CREATE TABLE mine ()"))
	if err := first.Kill(first.Primary()); err == nil {
		t.Fatal("Kill of a shared server = nil, want an error")
	}
	second := borrow()
	defer second.Close()
	if second.Primary().Addr() == first.Primary().Addr() {
		t.Fatal("two tests have the same server at the same time")
	}

	must.OK(t, first.Close())
	for idle := 0; idle == 0; must.OK(t, wait.For(ctx, time.Millisecond)) {
		l.mu.Lock()
		idle = len(l.idle)
		l.mu.Unlock()
	}
	third := borrow()
	defer third.Close()
	if got, want := third.Primary().Addr(), first.Primary().Addr(); got != want {
		t.Errorf("the next test has the server %s, want %s", got, want)
	}
	must.OK(t, third.Primary().Exec(ctx, "CREATE TABLE mine ()")) // so the database is a new one
}

func TestAChangedServerIsNotShared(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Database: ownDatabase})
	ctx, primary, replica := pgtest.Context(t), c.Nodes[0], c.Nodes[1]
	for _, tt := range []struct {
		on                 *pgtest.Node
		change, undo, want string
	}{
		{primary, "CREATE ROLE app", "DROP ROLE app", "the role app on n1"},
		{primary, "CREATE DATABASE shop", "DROP DATABASE shop", "the database shop on n1"},
		{primary, "ALTER ROLE postgres SET work_mem = 100", "ALTER ROLE postgres RESET ALL", "the setting work_mem=100 on n1"},
		{primary, "SELECT pg_create_physical_replication_slot('s')", "SELECT pg_drop_replication_slot('s')", "the slot s on n1"},
		{replica, "ALTER SYSTEM SET work_mem = 100", "ALTER SYSTEM RESET ALL", "the setting work_mem on n2"},
		{replica, "SELECT pg_wal_replay_pause()", "SELECT pg_wal_replay_resume()", "a paused replay on n2"},
	} {
		must.OK(t, tt.on.Exec(ctx, tt.change))
		if err := renew(ctx, c); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("after %s, renew = %v, want an error with %q", tt.change, err, tt.want)
		}
		must.OK(t, tt.on.Exec(ctx, tt.undo))
		must.OK(t, c.WaitCaughtUp(ctx))
	}
	must.OK(t, renew(ctx, c))
}
