package agent

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// refuseGate removes the lines for replication through the socket from pg_hba.conf, as in a file
// written by hand. The returned function puts them back.
func refuseGate(t *testing.T, n *testNode) (restore func()) {
	t.Helper()
	path := filepath.Join(n.cfg.DataDir, "pg_hba.conf")
	was := must.ReadFile(t, path)
	var kept strings.Builder
	for line := range strings.Lines(string(was)) {
		if f := strings.Fields(line); len(f) < 2 || f[0] != "local" || f[1] != "replication" {
			kept.WriteString(line)
		}
	}
	pgtest.OK(t, pgctl.WriteFile(path, kept.String()))
	n.exec("SELECT pg_reload_conf()")
	return func() {
		pgtest.OK(t, pgctl.WriteFile(path, string(was)))
		n.exec("SELECT pg_reload_conf()")
	}
}

// A standby whose server refuses the commit gate still answers all queries. As the primary it
// would acknowledge no commit.
func TestAStandbyThatRefusesTheCommitGateIsNotPromoted(t *testing.T) {
	tier.CI(t)
	m, _, n2 := foundTwo(t, async)
	restore := refuseGate(t, n2)
	await(t, "n2 reports the problem", func() bool {
		r := m.report("n2")
		return strings.Contains(r.GateError, "local replication postgres") && r.Reason == r.GateError && r.Postgres == failover.ServerUp
	})
	epoch := m.fence()
	s := n2.Seal(pgtest.Context(t), epoch)
	if !strings.Contains(s.Sealed.Err, "local replication postgres") || s.Sealed.Position.LSN == 0 {
		t.Errorf("Seal = %+v, want the remedy and a position", s)
	}
	m.change(func(as *failover.Assignment) { as.Phase, as.Primary = failover.PhaseElected, n2.member })
	if p := n2.Promote(pgtest.Context(t), failover.Promote{Node: "n2", Epoch: epoch}); !strings.Contains(p.Err, "local replication postgres") {
		t.Errorf("Promote = %+v, want the remedy", p)
	}
	restore()
	m.failover(n2, async)
	n2.exec("CREATE TABLE t (i int)")
}

// handMade makes a server without helios in the node's data directory, and starts it. conf is
// added to its postgresql.conf.
func handMade(t *testing.T, n *testNode, conf string) *pgctl.Instance {
	t.Helper()
	ctx := pgtest.Context(t)
	pg, err := pgctl.New(pgctl.Config{Dir: n.cfg.DataDir, Port: n.cfg.Port, SocketDir: n.cfg.SocketDir, Detached: true})
	pgtest.OK(t, err)
	pgtest.OK(t, pg.Init(ctx))
	path := filepath.Join(n.cfg.DataDir, "postgresql.conf")
	text := must.ReadFile(t, path)
	own := fmt.Sprintf("port = %d\nunix_socket_directories = '%s'\nlogging_collector = off\n", n.cfg.Port, n.cfg.SocketDir)
	pgtest.OK(t, pgctl.WriteFile(path, string(text)+own+conf))
	startByHand(t, n)
	found, err := pg.Adopt(ctx)
	if !found || err != nil {
		t.Fatalf("Adopt = %v, %v", found, err)
	}
	t.Cleanup(pg.Release)
	return pg
}

// startByHand starts the node's server as an operator does.
func startByHand(t *testing.T, n *testNode) {
	t.Helper()
	pgtest.OK(t, runPgCtl(t, n, "start"))
}

// restartByHand restarts the node's server as an operator does. The companion may start the server
// first. pg_ctl then fails, or waits for a server that it did not start.
func restartByHand(t *testing.T, n *testNode) {
	t.Helper()
	if err := runPgCtl(t, n, "restart", "--mode", "fast", "--timeout", "10"); err != nil {
		t.Log(err)
	}
}

// runPgCtl runs pg_ctl as the server's user.
func runPgCtl(t *testing.T, n *testNode, args ...string) error {
	t.Helper()
	args = append(args, "--wait", "--log", n.cfg.DataDir+".hand.log")
	cmd, err := pgctl.Command(pgtest.Context(t), n.cfg.DataDir, n.pg.Binaries().Program("pg_ctl"), append(args, "--pgdata", n.cfg.DataDir)...)
	pgtest.OK(t, err)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w\n%s", cmd.Args, err, out)
	}
	return nil
}

// configuration returns all configuration files of the node's server.
func configuration(t *testing.T, n *testNode) map[string]string {
	t.Helper()
	files := map[string]string{}
	names, err := filepath.Glob(filepath.Join(n.cfg.DataDir, "*.conf"))
	pgtest.OK(t, err)
	for _, name := range names {
		text := must.ReadFile(t, name)
		files[filepath.Base(name)] = string(text)
	}
	return files
}

func TestARefusedAdoptionChangesNothing(t *testing.T) {
	tier.Nightly(t)
	for name, tt := range map[string]struct {
		conf, sql, want string
		refuse, stopped bool
	}{
		"a gate that cannot connect":           {refuse: true, want: "local replication postgres"},
		"a gate of a stopped server":           {refuse: true, stopped: true, want: "local replication postgres"},
		"synchronous standbys":                 {conf: "synchronous_standby_names = 'ANY 2 (s1, s2, s3)'\nsynchronous_commit = local\n", want: "--k=2"},
		"synchronous standbys of ALTER SYSTEM": {sql: "ALTER SYSTEM SET synchronous_standby_names = 's1'", want: "--k=1"},
		"another port":                         {want: "uses port"},
		"replicas that answer no reads":        {conf: "hot_standby = off\n", want: "hot_standby is off"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newCluster(t)
			var cfg Config
			n := m.add("n1", func(c *Config) {
				if tt.want == "uses port" {
					c.Port++
				}
				cfg = *c
			})
			if tt.want == "uses port" {
				n.cfg.Port--
			}
			handMade(t, n, tt.conf)
			if tt.refuse {
				refuseGate(t, n)
			}
			if tt.sql != "" {
				n.exec(tt.sql)
			}
			if tt.stopped {
				pgtest.OK(t, runPgCtl(t, n, "stop"))
			}
			was := configuration(t, n)
			p, err := LookAhead(pgtest.Context(t), cfg, true)
			pgtest.OK(t, err)
			if !p.Exists || p.Running == tt.stopped || !slices.ContainsFunc(p.Changes, func(c pgctl.Change) bool { return c.Name == gateSetting && c.Then == gateName }) ||
				(!tt.stopped && !slices.ContainsFunc(p.Problems, func(p pgctl.Problem) bool { return p.Fatal && strings.Contains(p.What+p.Hint, tt.want) })) {
				t.Errorf("LookAhead = %+v, want the commit gate and a problem with %q", p, tt.want)
			}
			if f, err := n.Found(pgtest.Context(t)); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("Found = %+v, %v, want an error with %q", f, err, tt.want)
			}
			if now := configuration(t, n); !maps.Equal(now, was) {
				t.Errorf("the configuration has changed:\n%v\nwas\n%v", now, was)
			}
			if tt.stopped {
				startByHand(t, n)
			}
			n.exec("CREATE TABLE t (i int)") // the commit does not wait
		})
	}
}

func TestAReplicaRestartedByHandStreamsAgain(t *testing.T) {
	tier.CI(t)
	_, _, n2 := foundTwo(t, async)
	for range 3 {
		was := n2.Report().StartedAt
		restartByHand(t, n2)
		await(t, "n2 streams again", func() bool {
			r := n2.Report()
			return r.Postgres == failover.ServerUp && r.Streaming && !r.StartedAt.Equal(was)
		})
	}
}

// While n1 does not hear of its replacement, an operator restarts its server.
func TestAPrimaryRestartedByHandGivesWayToItsSuccessor(t *testing.T) {
	tier.CI(t)
	m, n1, n2 := foundTwo(t, async)
	m.cut("n1", true)
	restartByHand(t, n1)
	m.failover(n2, async)
	n2.exec("CREATE TABLE t (i int)")
	m.cut("n1", false)
	await(t, "n1 is a replica of n2", func() bool { return n1.Report().Streaming && n1.count("t") == 0 })
}

func TestANodeWhoseDirectoriesWereMovedStarts(t *testing.T) {
	tier.CI(t)
	m := newCluster(t)
	n1 := m.add("n1", func(c *Config) { c.SocketDir = "" })
	m.found(async)
	n1.halt()
	pgtest.OK(t, runPgCtl(t, n1, "stop"))
	there := filepath.Join(m.dir, "moved")
	pgtest.OK(t, pgctl.MakeDir(there))
	for _, name := range []string{"n1", "n1.helios"} { // the directory of the sockets is lost
		pgtest.OK(t, os.Rename(filepath.Join(m.dir, name), filepath.Join(there, name)))
	}
	pgtest.OK(t, os.RemoveAll(filepath.Join(m.dir, "n1.run")))
	n1.cfg.DataDir = filepath.Join(there, "n1")
	n1.start(m)
	await(t, "n1 is the primary again", func() bool {
		r := n1.Report()
		return r.Primary && r.Postgres == failover.ServerUp && n1.LeaseRemaining() > 0
	})
	conn, err := n1.pg.Connect(pgtest.Context(t))
	pgtest.OK(t, err)
	defer conn.Close(pgtest.Context(t))
	var dir string
	pgtest.OK(t, conn.QueryRow(pgtest.Context(t), "SHOW data_directory").Scan(&dir))
	if dir != n1.cfg.DataDir {
		t.Errorf("data_directory = %s, want %s", dir, n1.cfg.DataDir)
	}
}

// By mistake, the companion of a primary was started as a member of another cluster.
func TestTheServerOfAnotherClusterIsLeftAlone(t *testing.T) {
	tier.CI(t)
	m := newCluster(t, "n1")
	m.found(async)
	other := m.add("n2", func(c *Config) {
		c.State = func() *failover.State {
			s := m.state()
			s.SystemID = m.report("n1").SystemID
			return s
		}
	})
	handMade(t, other, "")
	await(t, "n2 reports the problem", func() bool {
		r := other.Report()
		return r.Postgres == failover.ServerDiverged && strings.Contains(r.Reason, "another cluster")
	})
	if s := other.Seal(pgtest.Context(t), m.fence()); s.Sealed.Err == "" || s.Sealed.Position.LSN != 0 {
		t.Errorf("Seal = %+v, want no position", s)
	}
	other.exec("CREATE TABLE t (i int)")
}

// pg_hba.conf is changed on a running primary, and the gate notices it only when it must reconnect.
func TestAPrimaryWhoseGateCannotReconnectIsReported(t *testing.T) {
	tier.CI(t)
	m, n1 := foundOne(t)
	restore := refuseGate(t, n1)
	n1.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_replication")
	await(t, "n1 reports that commits wait", func() bool { return strings.Contains(m.report("n1").GateError, "commits would wait for ever") })
	restore()
	n1.exec("CREATE TABLE t (i int)")
	await(t, "n1 reports no problem", func() bool { return m.report("n1").GateError == "" && m.report("n1").Reason == "" })
}
