package pgcanned_test

import (
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/bench/pgcanned"
	"github.com/heliosdb/helios/internal/bench/rivals"
)

// options returns options for drivers of the cluster. Helios probes the nodes only once at the
// start, since a probe costs as much as a statement.
func options(tb testing.TB, c *pgcanned.Cluster, params ...string) *rivals.Options {
	tb.Helper()
	cfg, err := helios.ParseDSN(c.DSN("helios", append([]string{"probe_interval=1h"}, params...)...))
	if err != nil {
		tb.Fatal(err)
	}
	return &rivals.Options{
		Config: cfg, Primary: cfg.Hosts[0], Conns: 32, Clients: 32, Rows: pgcanned.ID, Dial: c.Dial, Lookup: c.Lookup,
	}
}

func openHelios(tb testing.TB, c *pgcanned.Cluster, params ...string) *rivals.Driver {
	tb.Helper()
	return closing(tb)(options(tb, c, params...).Helios(nil))
}

func openStdlib(tb testing.TB, c *pgcanned.Cluster) *rivals.Driver {
	tb.Helper()
	return closing(tb)(options(tb, c).Stdlib())
}

func openHeliosPgx(tb testing.TB, c *pgcanned.Cluster) *rivals.Driver {
	tb.Helper()
	return closing(tb)(options(tb, c).HeliosPgx())
}

func openPool(tb testing.TB, c *pgcanned.Cluster) *rivals.Driver {
	tb.Helper()
	return closing(tb)(options(tb, c).Pool(tb.Context()))
}

// closing returns a function that registers an opened driver for closing at the end of the test.
func closing(tb testing.TB) func(*rivals.Driver, error) *rivals.Driver {
	return func(d *rivals.Driver, err error) *rivals.Driver {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
		tb.Cleanup(func() {
			if err := d.Close(); err != nil {
				tb.Error(err)
			}
		})
		return d
	}
}

func TestEveryDriverWorksWithTheCluster(t *testing.T) {
	c := pgcanned.NewCluster(2)
	for _, d := range []*rivals.Driver{openHelios(t, c), openStdlib(t, c), openPool(t, c)} {
		t.Run(d.Name, func(t *testing.T) {
			for range 3 { // the first call prepares the statement, the others use it
				for what, tt := range map[string]struct {
					do     rivals.Operation
					writes bool
				}{
					"Read": {d.Read, false}, "List": {d.List, false},
					"Write": {d.Write, true}, "Transaction": {d.Transaction, true},
				} {
					before := c.Position()
					if err := tt.do(t.Context(), 1); err != nil || c.Position() > before != tt.writes {
						t.Errorf("%s = %v, WAL from %v to %v; want no error, and new WAL = %v", what, err, before, c.Position(), tt.writes)
					}
				}
			}
		})
	}
}

func TestPgxUsesOnlyThePrimary(t *testing.T) {
	c := pgcanned.NewCluster(2)
	for _, d := range []*rivals.Driver{openStdlib(t, c), openPool(t, c)} {
		if err := d.Read(t.Context(), 1); err != nil {
			t.Error(err)
		}
	}
	if n := c.Node(2).Dials(); n != 0 {
		t.Errorf("%d connections to the replica, want none", n)
	}
}

func TestHeliosReadsFromTheReplica(t *testing.T) {
	c := pgcanned.NewCluster(2)
	d := openHelios(t, c)
	// Without a session, the driver may not know the position of the last write.
	ctx := helios.WithSession(t.Context(), helios.NewSession())
	must := func(do rivals.Operation) {
		t.Helper()
		if err := do(ctx, 1); err != nil {
			t.Fatal(err)
		}
	}
	for range 10 {
		must(d.Read)
		must(d.Write)
	}
	if got := d.Cluster.Stats(); got.Reads["n2:5432"] != 10 || got.Writes["n1:5432"] != 10 || got.Behind != 0 {
		t.Errorf("Stats() = %+v, want 10 reads on n2, 10 writes on n1, none behind", got)
	}
	c.Node(2).HoldReplay(1)
	must(d.Write)
	must(d.Read)
	if got := d.Cluster.Stats(); got.Reads["n1:5432"] != 1 || got.Behind != 1 {
		t.Errorf("Stats() = %+v, want one read on n1, since n2 was behind", got)
	}
}
