package shop

import (
	"context"
	"database/sql"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// dsnsVariable makes the test program an instance, with a client for each of two DSNs.
const dsnsVariable = "HELIOS_TEST_SHOP_DSNS"

func TestMain(m *testing.M) {
	dsns := strings.Fields(os.Getenv(dsnsVariable))
	if len(dsns) == 0 {
		os.Exit(m.Run())
	}
	var dbs [2]*sql.DB
	for i, dsn := range dsns {
		var err error
		dbs[i], err = helios.Open(dsn)
		if err != nil {
			panic(err)
		}
	}
	if err := Serve(context.Background(), os.Stdin, os.Stdout, [2]Client{DB{dbs[0]}, DB{dbs[1]}}); err != nil {
		panic(err)
	}
}

// The level eventual reads from a replica that is behind, so it shows that the checks can fail.
func TestInstancesNoticeAWriteOfAnotherProcess(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	pgtest.OK(t, Prepare(ctx, c, time.Hour))
	port, err := pgtest.Value[int](ctx, c.Primary(), "SELECT inet_server_port()")
	pgtest.OK(t, err)
	self, err := os.Executable()
	pgtest.OK(t, err)
	m := &comparison{run: newRun(Load{}, nil, port), turn: time.Second}
	for range 2 {
		cmd := exec.CommandContext(ctx, self)
		cmd.Env = append(os.Environ(), dsnsVariable+"="+c.DSN("consistency=global")+" "+c.DSN("consistency=eventual"))
		p, err := startInstance(cmd)
		pgtest.OK(t, err)
		defer func() { pgtest.OK(t, p.close()) }()
		m.instances = append(m.instances, p)
	}
	// Each action writes in one instance, and reads in the other one.
	var writeAndRead []action
	for i, a := range actions {
		a.index, a.item = i, 1
		if len(a.steps) == 2 {
			writeAndRead = append(writeAndRead, a)
		}
	}
	pgtest.OK(t, m.serve(ctx, page{actions: writeAndRead}))
	if global := m.sides[0]; global.Reads != 3 || global.Stale != 0 || global.OnReplica != 0 {
		t.Errorf("global = %+v, want three current reads on the primary", global)
	}
	for eventual := &m.sides[1]; eventual.OnReplica == 0; { // until the driver has found the replica
		writeAndRead[0].item++
		pgtest.OK(t, m.serve(ctx, page{due: m.turn, actions: writeAndRead[:1]}))
		if eventual.Stale != eventual.OnReplica {
			t.Fatalf("eventual = %+v, want that exactly the reads on the replica are stale", *eventual)
		}
	}
}
