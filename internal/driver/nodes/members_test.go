package nodes_test

import (
	"database/sql"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/topology"
)

// assemble calls f with n nodes and as many companions, which report all nodes from the
// beginning. hosts is the number of nodes that the DSN names.
func assemble(t *testing.T, n, hosts int, params string, f func(c *stage.Council)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := stage.Convene(t, n)
		defer c.End()
		for _, node := range c.Nodes()[:hosts] {
			c.Hosts = append(c.Hosts, node.Name)
		}
		c.Say(1, "ready", 1)
		c.OpenDB(params+"&companion="+c.List(), helios.WithDialFunc(c.DialAny))
		defer c.CloseDB()
		tell(c)
		c.ResetLog()
		f(c)
	})
}

// tell lets the companions report the current state, changed by alter, and waits until the driver
// has handled it.
func tell(c *stage.Council, alter ...func(*topology.Bulletin)) {
	primary := slices.Index(c.Nodes(), c.Primary()) + 1
	epoch := uint64(len(c.History()) + 1)
	for range 2 {
		c.Say(epoch, "ready", primary, alter...)
		time.Sleep(3 * stage.Trip)
		synctest.Wait()
	}
}

// without returns a function that removes a member from a bulletin.
func without(number int) func(*topology.Bulletin) {
	return func(b *topology.Bulletin) { b.Nodes = slices.Delete(b.Nodes, number-1, number) }
}

// wantNodes checks the names of the cluster's nodes.
func wantNodes(c *stage.Council, when string, want ...string) {
	c.Helper()
	var got []string
	for _, n := range c.Driver.Status().Nodes {
		got = append(got, n.Name)
	}
	if !slices.Equal(got, want) {
		c.Errorf("%s: nodes %v, want %v", when, got, want)
	}
}

func TestReportedNodeIsUsed(t *testing.T) {
	assemble(t, 3, 2, stage.Rare, func(c *stage.Council) {
		wantNodes(c, "at first", "n1:5432", "n2:5432", "10.0.0.3:5432")
		answers := map[string]bool{}
		for range 50 {
			answers[c.ReadNode(c.Context(), c.DB)] = true
		}
		if !answers["n3"] {
			t.Errorf("reads ran on %v, want n3 among them", answers)
		}
		c.Node(1).Kill()
		c.Promote(c.Node(3))
		c.Say(2, "ready", 3)
		begun := time.Now()
		c.Exec(c.Context(), c.DB, stage.Insert)
		if took := time.Since(begun); took > 5*stage.Trip { // a connection and a prepared statement may be needed first
			t.Errorf("the first write after the failover took %v", took)
		}
		c.WantExecuted(stage.Insert, "n3")
	})
}

func TestNodeIsAddedWhenCompanionsReportIt(t *testing.T) {
	assemble(t, 3, 1, stage.Rare, func(c *stage.Council) {
		tell(c, without(3))
		wantNodes(c, "without n3", "n1:5432", "10.0.0.2:5432")
		tell(c, func(b *topology.Bulletin) { b.Nodes[2].State = "starting" })
		wantNodes(c, "while n3 is started", "n1:5432", "10.0.0.2:5432")
		tell(c)
		wantNodes(c, "with n3", "n1:5432", "10.0.0.2:5432", "10.0.0.3:5432")
	})
}

// Running transactions on a removed node may end normally.
func TestNodeIsRemovedWhenCompanionsNoLongerReportIt(t *testing.T) {
	assemble(t, 3, 2, stage.Rare, func(c *stage.Council) {
		tx, err := c.DB.BeginTx(helios.Replica(c.Context()), &sql.TxOptions{ReadOnly: true})
		for err == nil && c.ReadNode(c.Context(), tx) != "n3" {
			if err = tx.Rollback(); err == nil {
				tx, err = c.DB.BeginTx(helios.Replica(c.Context()), &sql.TxOptions{ReadOnly: true})
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		tell(c, without(3))
		wantNodes(c, "without n3", "n1:5432", "n2:5432")
		for range 20 {
			if got := c.ReadNode(c.Context(), c.DB); got == "n3" {
				t.Fatal("a read ran on n3, which was removed")
			}
		}
		if got := c.ReadNode(c.Context(), tx); got != "n3" {
			t.Errorf("the transaction continued on %s, want n3", got)
		}
		if err := tx.Commit(); err != nil {
			t.Errorf("Commit() = %v", err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if got := c.Node(3).Counters().Open; got != 0 {
			t.Errorf("%d connections to n3 are open, want none", got)
		}
		tell(c)
		wantNodes(c, "when n3 is back", "n1:5432", "n2:5432", "10.0.0.3:5432")
	})
}

func TestNodeOfTheDSNOrAddReplicaStays(t *testing.T) {
	assemble(t, 3, 2, stage.Rare, func(c *stage.Council) {
		if err := c.Driver.AddReplica(c.Context(), "10.0.0.3:5432"); err != nil {
			t.Errorf("AddReplica() of a reported node = %v", err)
		}
		tell(c, func(b *topology.Bulletin) { b.Nodes = b.Nodes[:1] })
		wantNodes(c, "without n2 and n3", "n1:5432", "n2:5432", "10.0.0.3:5432")
		for _, name := range []string{"10.0.0.3:5432", "n2"} {
			if err := c.Driver.RemoveReplica(c.Context(), name); err != nil {
				t.Errorf("RemoveReplica(%s) = %v", name, err)
			}
		}
		wantNodes(c, "after both were removed", "n1:5432")
	})
	assemble(t, 3, 2, stage.Rare, func(c *stage.Council) {
		for _, name := range []string{"10.0.0.3:5432", "n2"} {
			if err := c.Driver.RemoveReplica(c.Context(), name); err != nil {
				t.Errorf("RemoveReplica(%s) = %v", name, err)
			}
		}
		tell(c)
		wantNodes(c, "after RemoveReplica", "n1:5432")
	})
}

// A server may have one name in the DSN and another one for its companion. It must not be added
// twice.
func TestNodeUnderAnotherNameIsNotAdded(t *testing.T) {
	assemble(t, 3, 3, "lsn=eager", func(c *stage.Council) {
		wantNodes(c, "at first", "n1:5432", "n2:5432", "n3:5432")
		c.Node(3).Kill()
		tell(c, func(b *topology.Bulletin) { b.Nodes[2].State = "down" })
		c.Node(3).Start()
		for range 10 { // companions report the new run before a probe has seen it
			tell(c)
		}
		wantNodes(c, "after a restart", "n1:5432", "n2:5432", "n3:5432")
	})
	synctest.Test(t, func(t *testing.T) {
		c := stage.Convene(t, 2)
		defer c.End()
		c.Node(2).Kill()
		c.Say(1, "ready", 1)
		c.OpenDB("lsn=eager&companion="+c.List(), helios.WithDialFunc(c.DialAny))
		defer c.CloseDB()
		c.Node(2).Start()
		time.Sleep(time.Second)
		tell(c)
		wantNodes(c, "after n2 was started later than the driver", "n1:5432", "n2:5432")
	})
}

func TestUnusableReportsAddNoNode(t *testing.T) {
	for name, tt := range map[string]struct {
		params string
		alter  func(*topology.Bulletin)
	}{
		"companion_members is off": {"companion_members=off", func(*topology.Bulletin) {}},
		"another cluster":          {"lsn=eager", func(b *topology.Bulletin) { b.SystemID = 1 }},
		"no cluster":               {"lsn=eager", func(b *topology.Bulletin) { b.SystemID = 0 }},
		"a witness":                {"lsn=eager", func(b *topology.Bulletin) { b.Nodes[2].Role = "witness" }},
		"a socket":                 {"lsn=eager", func(b *topology.Bulletin) { b.Nodes[2].Addr = "/tmp" }},
		"no port":                  {"lsn=eager", func(b *topology.Bulletin) { b.Nodes[2].Addr = "10.0.0.3" }},
		"no address":               {"lsn=eager", func(b *topology.Bulletin) { b.Nodes[2].Addr = "" }},
		"a DSN":                    {"lsn=eager", func(b *topology.Bulletin) { b.Nodes[2].Addr = "10.0.0.3:5432/?sslmode=disable" }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := stage.Convene(t, 3)
				defer c.End()
				c.Hosts = []string{"n1", "n2"}
				c.Say(1, "ready", 1, tt.alter)
				c.OpenDB(tt.params+"&companion="+c.List(), helios.WithDialFunc(c.DialAny))
				defer c.CloseDB()
				tell(c, tt.alter)
				wantNodes(c, "after that", "n1:5432", "n2:5432")
			})
		})
	}
}
