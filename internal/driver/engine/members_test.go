package engine_test

import (
	"database/sql"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/topology"
)

// assemble calls f with n nodes and as many companions, which report all nodes from the
// beginning. hosts is the number of nodes that the DSN names.
func assemble(t *testing.T, n, hosts int, params string, f func(c *council)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := convene(t, n)
		defer c.end()
		for _, node := range c.Nodes()[:hosts] {
			c.hosts = append(c.hosts, node.Name)
		}
		c.say(1, "ready", 1)
		c.open(params+"&companion="+c.list(), helios.WithDialFunc(c.dial))
		defer c.close()
		c.tell()
		c.ResetLog()
		f(c)
	})
}

// tell lets the companions report the current state, changed by alter, and waits until the driver
// has handled it.
func (c *council) tell(alter ...func(*topology.Bulletin)) {
	primary := slices.Index(c.Nodes(), c.Primary()) + 1
	epoch := uint64(len(c.History()) + 1)
	for range 2 {
		c.say(epoch, "ready", primary, alter...)
		time.Sleep(3 * trip)
		synctest.Wait()
	}
}

// without returns a function that removes a member from a bulletin.
func without(number int) func(*topology.Bulletin) {
	return func(b *topology.Bulletin) { b.Nodes = slices.Delete(b.Nodes, number-1, number) }
}

// wantNodes checks the names of the cluster's nodes.
func (c *council) wantNodes(when string, want ...string) {
	c.Helper()
	var got []string
	for _, n := range c.cluster.Status().Nodes {
		got = append(got, n.Name)
	}
	if !slices.Equal(got, want) {
		c.Errorf("%s: nodes %v, want %v", when, got, want)
	}
}

func TestReportedNodeIsUsed(t *testing.T) {
	assemble(t, 3, 2, rare, func(c *council) {
		c.wantNodes("at first", "n1:5432", "n2:5432", "10.0.0.3:5432")
		answers := map[string]bool{}
		for range 50 {
			answers[c.node(c.Context(), c.db)] = true
		}
		if !answers["n3"] {
			t.Errorf("reads ran on %v, want n3 among them", answers)
		}
		c.Node(1).Kill()
		c.Promote(c.Node(3))
		c.say(2, "ready", 3)
		begun := time.Now()
		c.exec(c.Context(), c.db, insert)
		if took := time.Since(begun); took > 5*trip { // a connection and a prepared statement may be needed first
			t.Errorf("the first write after the failover took %v", took)
		}
		c.wantExecuted(insert, "n3")
	})
}

func TestNodeIsAddedWhenCompanionsReportIt(t *testing.T) {
	assemble(t, 3, 1, rare, func(c *council) {
		c.tell(without(3))
		c.wantNodes("without n3", "n1:5432", "10.0.0.2:5432")
		c.tell(func(b *topology.Bulletin) { b.Nodes[2].State = "starting" })
		c.wantNodes("while n3 is started", "n1:5432", "10.0.0.2:5432")
		c.tell()
		c.wantNodes("with n3", "n1:5432", "10.0.0.2:5432", "10.0.0.3:5432")
	})
}

// Running transactions on a removed node may end normally.
func TestNodeIsRemovedWhenCompanionsNoLongerReportIt(t *testing.T) {
	assemble(t, 3, 2, rare, func(c *council) {
		tx, err := c.db.BeginTx(helios.Replica(c.Context()), &sql.TxOptions{ReadOnly: true})
		for err == nil && c.node(c.Context(), tx) != "n3" {
			if err = tx.Rollback(); err == nil {
				tx, err = c.db.BeginTx(helios.Replica(c.Context()), &sql.TxOptions{ReadOnly: true})
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		c.tell(without(3))
		c.wantNodes("without n3", "n1:5432", "n2:5432")
		for range 20 {
			if got := c.node(c.Context(), c.db); got == "n3" {
				t.Fatal("a read ran on n3, which was removed")
			}
		}
		if got := c.node(c.Context(), tx); got != "n3" {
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
		c.tell()
		c.wantNodes("when n3 is back", "n1:5432", "n2:5432", "10.0.0.3:5432")
	})
}

func TestNodeOfTheDSNOrAddReplicaStays(t *testing.T) {
	assemble(t, 3, 2, rare, func(c *council) {
		if err := c.cluster.AddReplica(c.Context(), "10.0.0.3:5432"); err != nil {
			t.Errorf("AddReplica() of a reported node = %v", err)
		}
		c.tell(func(b *topology.Bulletin) { b.Nodes = b.Nodes[:1] })
		c.wantNodes("without n2 and n3", "n1:5432", "n2:5432", "10.0.0.3:5432")
		for _, name := range []string{"10.0.0.3:5432", "n2"} {
			if err := c.cluster.RemoveReplica(c.Context(), name); err != nil {
				t.Errorf("RemoveReplica(%s) = %v", name, err)
			}
		}
		c.wantNodes("after both were removed", "n1:5432")
	})
	assemble(t, 3, 2, rare, func(c *council) {
		for _, name := range []string{"10.0.0.3:5432", "n2"} {
			if err := c.cluster.RemoveReplica(c.Context(), name); err != nil {
				t.Errorf("RemoveReplica(%s) = %v", name, err)
			}
		}
		c.tell()
		c.wantNodes("after RemoveReplica", "n1:5432")
	})
}

// A server may have one name in the DSN and another one for its companion. It must not be added
// twice.
func TestNodeUnderAnotherNameIsNotAdded(t *testing.T) {
	assemble(t, 3, 3, "lsn=eager", func(c *council) {
		c.wantNodes("at first", "n1:5432", "n2:5432", "n3:5432")
		c.Node(3).Kill()
		c.tell(func(b *topology.Bulletin) { b.Nodes[2].State = "down" })
		c.Node(3).Start()
		for range 10 { // companions report the new run before a probe has seen it
			c.tell()
		}
		c.wantNodes("after a restart", "n1:5432", "n2:5432", "n3:5432")
	})
	synctest.Test(t, func(t *testing.T) {
		c := convene(t, 2)
		defer c.end()
		c.Node(2).Kill()
		c.say(1, "ready", 1)
		c.open("lsn=eager&companion="+c.list(), helios.WithDialFunc(c.dial))
		defer c.close()
		c.Node(2).Start()
		time.Sleep(time.Second)
		c.tell()
		c.wantNodes("after n2 was started later than the driver", "n1:5432", "n2:5432")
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
				c := convene(t, 3)
				defer c.end()
				c.hosts = []string{"n1", "n2"}
				c.say(1, "ready", 1, tt.alter)
				c.open(tt.params+"&companion="+c.list(), helios.WithDialFunc(c.dial))
				defer c.close()
				c.tell(tt.alter)
				c.wantNodes("after that", "n1:5432", "n2:5432")
			})
		})
	}
}
