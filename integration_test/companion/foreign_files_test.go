package companion_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
)

var (
	foreignSeed   = flag.Uint64("foreign-seed", 1, "first seed of TestNoForeignFileAndNoRowIsLost")
	foreignRounds = flag.Uint64("foreign-rounds", 0, "its number of clusters; 0 means 1 with -short, and otherwise 4")
)

// An operator keeps files beside and in the directories of both servers, and a program writes all the time. Each
// action that replaces data runs undisturbed, and again while its companion is killed.
func TestNoForeignFileAndNoRowIsLost(t *testing.T) {
	tier.Nightly(t)
	rounds := *foreignRounds
	if rounds == 0 {
		if rounds = 4; testing.Short() {
			rounds = 1
		}
	}
	for seed := *foreignSeed; seed < *foreignSeed+rounds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := startUntidy(t, seed)
			c.run("rewind", c.rewind)
			c.run("rewind", c.rewind)
			c.everywhere = true
			c.run("rewind", c.rewind)
			for range 2 {
				c.run("reinit", c.reinit)
				c.run("clone", c.clone)
				c.run("restore", c.restore)
			}
			c.run("upgrade", c.upgrade)
			if testing.Short() { // this saves an upgrade
				c.changes["rollback"] = 4
			} else {
				c.run("rollback", c.rollBack)
				c.run("upgrade", c.upgrade)
			}
			c.run("rollback", c.rollBack)
			c.run("upgrade", c.upgrade)
			c.changes["finish"] = 2 // it can run only once
			c.run("finish", c.finish)
		})
	}
}

// An untidyCluster has two servers in semisync, and a witness. Each server has a directory that stands for its
// machine, with data, tablespace and WAL. On one of them pg_wal is a link.
type untidyCluster struct {
	*companions.Cluster
	t            *testing.T
	random       *rand.Rand
	older, newer pgctl.Binaries

	action     string              // the one that runs
	step       int                 // number of actions so far
	changes    map[string]int      // by action: how often the directories have changed in its undisturbed run
	everywhere bool                // false: only such files are put as allow pg_rewind
	planted    map[string][]string // by machine: the contents of its foreign files

	mu   sync.Mutex
	rows map[int64]int // guarded by mu; acknowledged rows, with the major version that has taken them
}

func machineOf(n *companions.Node) string { return filepath.Dir(n.Dir) }

// newMachine gives a node a directory of its own.
func newMachine(t *testing.T, top string, n *companions.Node) {
	t.Helper()
	n.Dir = filepath.Join(top, n.Name, "data")
	pgtest.OK(t, errors.Join(pgctl.MakeDir(machineOf(n)), pgctl.MakeDir(machineOf(n)+"/space")))
}

func startUntidy(t *testing.T, seed uint64) *untidyCluster {
	t.Helper()
	c := &untidyCluster{t: t, random: rand.New(rand.NewPCG(seed, 0)), changes: map[string]int{}, planted: map[string][]string{}, rows: map[int64]int{}}
	c.older, c.newer = newerPostgres(t)
	top := harness.TempDirOfServers(t)
	flags := []string{"--pg_bin=" + c.older.Dir + ":" + c.newer.Dir, semisyncFlag, "--lease=4s", "--initdb_options=--wal-segsize=1"}
	c.Cluster = startCompanions(t, companions.Options{Nodes: 1, Witness: true, Flags: flags, Place: func(n *companions.Node) error {
		switch n.Name {
		case "n1":
			newMachine(t, top, n)
		case "n2":
			newMachine(t, top, n)
			c.backUp(c.Node("n1"), n)
		}
		return nil
	}})
	execOn(t, c.Node("n1"), "SET synchronous_commit = local", "CREATE TABLESPACE space LOCATION '"+machineOf(c.Node("n1"))+"/space'",
		"CREATE TABLE written (id bigint PRIMARY KEY) TABLESPACE space")
	_, err := c.Add("n2", false)
	pgtest.OK(t, err)
	c.awaitHealed()
	if seed%2 == 0 {
		awaitSwitchover(t, c.Cluster, c.Node("n2"))
		c.awaitHealed()
	}
	c.startWriter()
	return c
}

// backUp copies a server to the machine of a node, where pg_wal is a link.
func (c *untidyCluster) backUp(from, to *companions.Node) {
	c.t.Helper()
	baseBackup(c.t, from, to.Dir, "--waldir", machineOf(to)+"/wal", "--tablespace-mapping", c.tablespaceOf(from)+"="+machineOf(to)+"/space")
}

func (c *untidyCluster) tablespaceOf(n *companions.Node) string {
	c.t.Helper()
	dir, err := filepath.EvalSymlinks(c.only(n.Dir + "/pg_tblspc/[0-9]*"))
	pgtest.OK(c.t, err)
	return dir
}

// only returns the one path that matches a pattern.
func (c *untidyCluster) only(pattern string) string {
	c.t.Helper()
	found, err := filepath.Glob(pattern)
	if len(found) != 1 {
		c.t.Fatalf("%s matches %q, %v; want one path", pattern, found, err)
	}
	return found[0]
}

func (c *untidyCluster) servers() []*companions.Node {
	return []*companions.Node{c.Node("n1"), c.Node("n2")}
}

func (c *untidyCluster) startWriter() {
	db, err := helios.Open(c.DSN(), helios.WithDialFunc(c.Dial))
	pgtest.OK(c.t, err)
	var writer sync.WaitGroup
	writer.Go(func() {
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for id := int64(1); c.t.Context().Err() == nil; id++ {
			var major int
			if db.QueryRowContext(c.t.Context(), "INSERT INTO written VALUES ($1) RETURNING current_setting('server_version_num')::int / 10000", id).Scan(&major) == nil {
				c.mu.Lock()
				c.rows[id] = major
				c.mu.Unlock()
			}
			<-tick.C
		}
	})
	c.t.Cleanup(func() {
		writer.Wait()
		db.Close()
	})
}

func (c *untidyCluster) acknowledged() map[int64]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.rows)
}

// awaitHealed returns when either server could take over.
func (c *untidyCluster) awaitHealed() {
	c.t.Helper()
	awaitOverview(c.t, c.Cluster, "commits to wait for the replica", func(o *api.Overview) bool { return len(o.SyncSet.Members) > 0 })
	awaitBulletin(c.t, c.Cluster, "the cluster has healed", companions.Healthy(len(c.Nodes)))
}

// run puts new files on both machines, runs an action, and looks for all files and rows.
func (c *untidyCluster) run(name string, action func()) {
	c.t.Helper()
	began := time.Now()
	c.action, c.step = name, c.step+1
	for _, n := range c.servers() {
		c.plant(n)
	}
	action()
	c.awaitHealed()
	before := len(c.acknowledged())
	harness.Await(c.t, "a row to be acknowledged", func() bool { return len(c.acknowledged()) > before })
	rows := c.acknowledged()
	c.expectRows(primaryOf(c.t, c.Cluster), rows)
	for _, n := range c.servers() {
		harness.Await(c.t, n.Name+" to have all rows", func() bool { return len(missingOn(c.t, n, rows)) == 0 })
		c.expectFiles(n)
	}
	c.t.Logf("FIGURES step %d, %s: %v", c.step, name, time.Since(began).Round(time.Millisecond))
}

// foreignPrefix begins the names of all foreign files. They have no dot, which base backups refuse beside relations.
const foreignPrefix = "own-"

// plant puts new files on the machine of a node. They have the same names on all machines.
func (c *untidyCluster) plant(n *companions.Node) {
	c.t.Helper()
	space, name := c.tablespaceOf(n), fmt.Sprint(foreignPrefix, c.step)
	wal, err := filepath.EvalSymlinks(n.Dir + "/pg_wal")
	pgtest.OK(c.t, err)
	dirs := []string{n.Dir, machineOf(n), space + ".old"}
	for _, suffix := range []string{"clone", "clone.old", "old", "diverged-mine", "upgrading-mine", fmt.Sprintf("pg%d-mine", c.older.Major())} {
		dirs = append(dirs, n.Dir+"."+suffix)
	}
	if c.everywhere {
		version, err := os.ReadFile(n.Dir + "/PG_VERSION")
		pgtest.OK(c.t, err)
		inSpace := c.only(fmt.Sprintf("%s/PG_%s_*[0-9]", space, strings.TrimSpace(string(version))))
		dirs = append(dirs, n.Dir+"/dumps", n.Dir+"/log", n.Dir+"/base", n.Dir+"/base/1", wal, wal+"/saved", space, space+"/dumps", inSpace, inSpace+"-copy")
		pgtest.OK(c.t, errors.Join(os.Truncate(c.put(n, n.Dir, name+"-large"), 5<<20), os.Symlink(c.note(n, n.Dir+"/"+name+"-link"), n.Dir+"/"+name+"-link")))
	}
	for _, dir := range dirs {
		c.put(n, dir, name)
	}
}

// put writes a foreign file, and returns its path.
func (c *untidyCluster) put(n *companions.Node, dir, name string) string {
	c.t.Helper()
	if !harness.FileExists(dir) {
		pgtest.OK(c.t, pgctl.MakeDir(dir))
	}
	path := filepath.Join(dir, name)
	pgtest.OK(c.t, pgctl.WriteFile(path, c.note(n, path)+"\n"))
	return path
}

// note returns the content for a new foreign file, and remembers it.
func (c *untidyCluster) note(n *companions.Node, path string) string {
	text := "was in " + path
	c.planted[machineOf(n)] = append(c.planted[machineOf(n)], text)
	return text
}

// expectFiles fails the test unless each foreign file is somewhere on its own machine.
func (c *untidyCluster) expectFiles(n *companions.Node) {
	c.t.Helper()
	found := map[string]bool{}
	pgtest.OK(c.t, filepath.WalkDir(machineOf(n), func(path string, e fs.DirEntry, err error) error {
		if err == nil && strings.HasPrefix(e.Name(), foreignPrefix) {
			found[firstLineOrTarget(path)] = true
		}
		return nil // the server and its companion remove their own files meanwhile
	}))
	c.planted[machineOf(n)] = slices.DeleteFunc(c.planted[machineOf(n)], func(text string) bool {
		if !found[text] {
			c.t.Errorf("step %d, %s: the file is lost that %s", c.step, c.action, text)
		}
		return !found[text]
	})
}

func firstLineOrTarget(path string) string {
	if target, err := os.Readlink(path); err == nil {
		return target
	}
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	text, _ := io.ReadAll(io.LimitReader(f, 1000)) // an error counts as a lost file
	line, _, _ := strings.Cut(string(text), "\n")
	return line
}

func missingOn(t *testing.T, n *companions.Node, rows map[int64]int) []int64 {
	t.Helper()
	return queryOn[[]int64](t, n, "SELECT ARRAY(SELECT unnest($1::int8[]) EXCEPT SELECT id FROM written)", slices.Collect(maps.Keys(rows)))
}

func (c *untidyCluster) expectRows(n *companions.Node, rows map[int64]int) {
	c.t.Helper()
	if missing := missingOn(c.t, n, rows); len(missing) > 0 {
		c.t.Fatalf("step %d, %s: %s lacks the acknowledged rows %v", c.step, c.action, n.Name, missing)
	}
}

// disturb watches the directories of a node until the result is called. In the first run of an action it counts their
// changes. In later runs it kills the companion at a random one of them, and starts it again. A random time would
// rarely be in the few milliseconds in which files are exchanged.
func (c *untidyCluster) disturb(n *companions.Node) (stop func()) {
	list := func() (names []string) {
		for _, dir := range []string{machineOf(n), n.Dir, n.Dir + ".pgctl"} {
			found, _ := filepath.Glob(dir + "/*") // the pattern is well-formed
			names = append(names, found...)
		}
		return names
	}
	fatal, seen, last := 0, 0, list()
	if known := c.changes[c.action]; known > 0 {
		fatal = 1 + int(c.random.Float64()*float64(known))
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	var watcher sync.WaitGroup
	watcher.Go(func() {
		tick := time.NewTicker(2 * time.Millisecond)
		defer tick.Stop()
		for ; ctx.Err() == nil && (fatal == 0 || seen < fatal); <-tick.C {
			if now := list(); !slices.Equal(now, last) {
				seen, last = seen+1, now
			}
		}
		if fatal > 0 && c.t.Context().Err() == nil { // at the end of the action, if that has made fewer changes this time
			err := n.KillCompanion()
			records, _ := fs.Glob(os.DirFS(n.Dir+".pgctl"), "*ing")
			c.t.Logf("FIGURES step %d, %s: killed the companion of %s at change %d, with the records %q", c.step, c.action, n.Name, seen, records)
			if err := errors.Join(err, n.Start()); err != nil {
				c.t.Error(err)
			}
		}
	})
	c.t.Cleanup(watcher.Wait)
	return func() {
		cancel()
		if watcher.Wait(); fatal == 0 {
			c.changes[c.action] = seen
		}
	}
}

// order repeats an order until it is accepted.
func (c *untidyCluster) order(give func(context.Context) (*api.Done, error)) {
	c.t.Helper()
	ctx := pgtest.Context(c.t)
	pgtest.OK(c.t, harness.Poll(ctx, 100*time.Millisecond, func() error {
		_, err := give(ctx)
		return err
	}))
}

// rewind crashes the primary, which then writes WAL that its successor lacks.
func (c *untidyCluster) rewind() {
	old := primaryOf(c.t, c.Cluster)
	pgtest.OK(c.t, old.Kill())
	pgtest.OK(c.t, os.Remove(old.Dir+"/postmaster.pid")) // the killed process may still be a zombie
	harness.RunAsServer(c.t, old.Dir, "CREATE TABLE astray ()\n", "postgres", "--single", "-D", old.Dir, "-c", "synchronous_commit=local", "-c", "default_transaction_read_only=off", "postgres")
	awaitBulletin(c.t, c.Cluster, "the replica takes over", func(b *topology.Bulletin) bool { return b.Primary != "" && b.Primary != old.Name })
	mark, err := os.Stat(old.Dir + "/base")
	pgtest.OK(c.t, err)
	first := c.changes[c.action] == 0
	defer c.disturb(old)()
	pgtest.OK(c.t, old.Start())
	c.awaitHealed()
	if now, err := os.Stat(old.Dir + "/base"); first && (err != nil || !os.SameFile(mark, now)) {
		c.t.Errorf("%s was cloned, want a rewind", old.Name)
	}
}

func (c *untidyCluster) reinit() {
	n := standbyOf(c.t, c.Cluster)
	old, stop := markData(c.t, n), c.disturb(n)
	ops := operator(c.t, c.Nodes...)
	c.order(func(ctx context.Context) (*api.Done, error) { return ops.Reinit(ctx, n.Name) })
	harness.Await(c.t, "the old data to leave", func() bool { return !harness.FileExists(old) })
	c.awaitHealed()
	stop()
	harness.Await(c.t, "the order to end", func() bool { // a companion that was killed may clone once more
		promises, err := os.ReadFile(n.State + "/agent.json")
		return err == nil && !strings.Contains(string(promises), `"clone"`)
	})
}

// clone moves the replica's data directory away. Its WAL and its tablespace stay.
func (c *untidyCluster) clone() {
	n := standbyOf(c.t, c.Cluster)
	pgtest.OK(c.t, errors.Join(n.Kill(), os.Rename(n.Dir, fmt.Sprint(n.Dir, ".away", c.step))))
	defer c.disturb(n)()
	pgtest.OK(c.t, n.Start())
	c.awaitHealed()
}

// restore makes another cluster from a backup.
func (c *untidyCluster) restore() {
	top, rows := harness.TempDirOfServers(c.t), c.acknowledged()
	var stop func()
	restored := startCompanions(c.t, companions.Options{Nodes: 1, Flags: []string{"--lease=4s"}, Place: func(n *companions.Node) error {
		newMachine(c.t, top, n)
		c.backUp(primaryOf(c.t, c.Cluster), n)
		c.plant(n)
		stop = c.disturb(n)
		return nil
	}})
	stop()
	n := primaryOf(c.t, restored)
	c.expectRows(n, rows)
	pgtest.OK(c.t, n.Kill())
	c.expectFiles(n)
}

func (c *untidyCluster) awaitStage(stage failover.UpgradeStage, b pgctl.Binaries) {
	c.t.Helper()
	awaitOverview(c.t, c.Cluster, "the stage "+string(stage), func(o *api.Overview) bool { return o.Upgrade.Stage == stage })
	for _, n := range c.servers() {
		harness.Await(c.t, n.Name+" to run "+b.Dir, func() bool { return valueOn(c.t, n, "SHOW server_version_num") == fmt.Sprint(b.Version) })
	}
	c.awaitHealed()
}

// anyServer returns the primary or the replica.
func (c *untidyCluster) anyServer() *companions.Node {
	if c.random.IntN(2) == 0 {
		return primaryOf(c.t, c.Cluster)
	}
	return standbyOf(c.t, c.Cluster)
}

func (c *untidyCluster) upgrade() {
	defer c.disturb(c.anyServer())()
	ops := operator(c.t, c.Nodes...)
	c.order(func(ctx context.Context) (*api.Done, error) {
		return ops.Upgrade(ctx, api.Upgrade{To: c.newer.Major()})
	})
	c.awaitStage(failover.UpgradeTrial, c.newer)
}

// rollBack expects the rows of the new version in the directory that the primary keeps.
func (c *untidyCluster) rollBack() {
	primary, stop := primaryOf(c.t, c.Cluster), c.disturb(c.anyServer())
	ops := operator(c.t, c.Nodes...)
	c.order(func(ctx context.Context) (*api.Done, error) {
		return ops.RollBackUpgrade(ctx, api.Rollback{AcceptLoss: true})
	})
	c.awaitStage(failover.UpgradeRolledBack, c.older)
	stop()
	c.awaitHealed()

	var given []string
	c.mu.Lock()
	maps.DeleteFunc(c.rows, func(id int64, major int) bool {
		if major == c.newer.Major() {
			given = append(given, fmt.Sprint(id))
		}
		return major == c.newer.Major()
	})
	c.mu.Unlock()
	for _, n := range c.servers() {
		if c.keptBy(n) == "" {
			c.t.Errorf("step %d: %s has not kept the data of the new version", c.step, n.Name)
		}
	}
	cmd, err := pgctl.Command(pgtest.Context(c.t), primary.Dir, c.newer.Program("postgres"), "--single", "-F", "-D", c.keptBy(primary), "postgres")
	pgtest.OK(c.t, err)
	cmd.Stdin = strings.NewReader("SELECT count(*) AS saved FROM written WHERE id IN (" + strings.Join(given, ",") + ")\n")
	if out := harness.OutputOf(c.t, cmd); !strings.Contains(out, fmt.Sprintf(`saved = "%d"`, len(given))) {
		c.t.Errorf("step %d: the kept data lacks some of %d rows:\n%s", c.step, len(given), out)
	}
	for _, n := range c.servers() { // the next upgrade needs the place
		left, _ := filepath.Glob(fmt.Sprintf("%s/PG_%d_*", c.tablespaceOf(n), c.newer.Major()))
		for _, dir := range left {
			pgtest.OK(c.t, os.Rename(dir, fmt.Sprint(machineOf(n), "/", filepath.Base(dir), ".away", c.step)))
		}
	}
}

// keptBy returns the last directory in which a node has kept data of the new version, or "".
func (c *untidyCluster) keptBy(n *companions.Node) string {
	kept, _ := filepath.Glob(n.Dir + ".diverged-[0-9]*") // sorted by time
	if len(kept) == 0 || datadir.Major(kept[len(kept)-1]) != c.newer.Major() {
		return ""
	}
	return kept[len(kept)-1]
}

func (c *untidyCluster) finish() {
	var former []string
	for _, n := range c.servers() {
		dir := filepath.Dir(c.only(fmt.Sprintf("%s.pg%d-[0-9]*/PG_VERSION", n.Dir, c.older.Major())))
		c.put(n, dir, foreignPrefix+"late")
		former = append(former, dir+"/PG_VERSION", n.Dir+".pgctl/former")
	}
	defer c.disturb(c.anyServer())()
	c.order(operator(c.t, c.Nodes...).FinishUpgrade)
	harness.Await(c.t, "the old data to be deleted", func() bool { return !slices.ContainsFunc(former, harness.FileExists) })
}
