package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// patience is the time limit for every wait for a server.
const patience = 90 * time.Second

// newInstance returns a server in its own directory. It is stopped at the end of the
// test.
func newInstance(t testing.TB, name string) *Instance {
	t.Helper()
	if _, err := FindBinaries(); err != nil {
		t.Skip(err)
	}
	dir, err := MakeTempDir("pgctl-test")
	ok(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	i, err := New(Config{Name: name, Dir: filepath.Join(dir, "data"), Port: freePort(t), Settings: map[string]string{
		"fsync": "off", "dynamic_shared_memory_type": "mmap", "shared_buffers": "4MB", "wal_log_hints": "on", "wal_retrieve_retry_interval": "50ms", "wal_keep_size": "64MB",
	}})
	ok(t, err)
	t.Cleanup(func() {
		if err := errors.Join(i.Close(), i.Remove()); err != nil {
			t.Errorf("Close and Remove of %s: %v", name, err)
		}
	})
	return i
}

// template is a data directory that initialise copies, because initdb takes seconds on a
// busy machine.
var template = sync.OnceValues(func() (*Instance, error) {
	dir, err := MakeTempDir("pgctl-template")
	if err != nil {
		return nil, err
	}
	templateDir = dir
	i, err := New(Config{Dir: filepath.Join(dir, "data")})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return i, i.Init(ctx)
})

// templateDir is the parent of template; "" if no test has used it.
var templateDir string

// initialise copies the template, which is faster than Init. All servers therefore have the same
// system identifier.
func initialise(ctx context.Context, t testing.TB, i *Instance) {
	t.Helper()
	made, err := template()
	ok(t, err)
	ok(t, i.Clone(ctx, made))
}

// initialised gives i a data directory. It returns the context of the test, and i.
func initialised(t testing.TB, i *Instance) (context.Context, *Instance) {
	t.Helper()
	ctx := testContext(t)
	initialise(ctx, t, i)
	return ctx, i
}

// started is like initialised, but also starts the server.
func started(t testing.TB, i *Instance) (context.Context, *Instance) {
	t.Helper()
	ctx, _ := initialised(t, i)
	ok(t, i.Start(ctx))
	return ctx, i
}

func TestMain(m *testing.M) {
	if dir := os.Getenv(toolParent); dir != "" {
		if err := runTool(dir); err != nil {
			fmt.Fprintln(os.Stderr, "a tool:", err)
		}
		os.Exit(1)
	}
	code := m.Run()
	if templateDir != "" {
		_ = os.RemoveAll(templateDir)
	}
	os.Exit(code)
}

func freePort(t testing.TB) int {
	t.Helper()
	port, err := ports.Take()
	ok(t, err)
	t.Cleanup(func() { ports.Give(port) })
	return port
}

func testContext(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), patience, fmt.Errorf("not done within %v", patience))
	t.Cleanup(cancel)
	return ctx
}

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startedPair returns a running primary with a table t, and its running replica.
func startedPair(ctx context.Context, t testing.TB) (primary, replica *Instance) {
	t.Helper()
	primary, replica = newInstance(t, "primary"), newInstance(t, "replica")
	initialise(ctx, t, primary)
	ok(t, primary.Start(ctx))
	run(ctx, t, primary, "CREATE TABLE t(x int)")
	ok(t, replica.Clone(ctx, primary))
	ok(t, replica.SetStandby(primary.ConnString()+" application_name=replica"))
	ok(t, replica.Start(ctx))
	return primary, replica
}

func run(ctx context.Context, t testing.TB, i *Instance, sql string) {
	t.Helper()
	conn, err := i.Connect(ctx)
	ok(t, err)
	defer conn.Close(ctx)
	if _, err := conn.Exec(ctx, sql); err != nil {
		t.Fatalf("%s on %s: %v", sql, i.cfg.Name, err)
	}
}

func ask(ctx context.Context, t testing.TB, i *Instance, sql string) string {
	t.Helper()
	conn, err := i.Connect(ctx)
	ok(t, err)
	defer conn.Close(ctx)
	var answer string
	if err := conn.QueryRow(ctx, sql).Scan(&answer); err != nil {
		t.Fatalf("%s on %s: %v", sql, i.cfg.Name, err)
	}
	return answer
}

// await repeats a query until its answer is want.
func await(ctx context.Context, t testing.TB, i *Instance, sql, want string) {
	t.Helper()
	for {
		got := ask(ctx, t, i, sql)
		if got == want {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("%s on %s = %s, want %s", sql, i.cfg.Name, got, want)
		}
	}
}

func TestServerStartsStopsAndStartsAgain(t *testing.T) {
	tier.CI(t)
	ctx, i := testContext(t), newInstance(t, "n1")
	ok(t, i.Init(ctx))
	for _, mode := range []StopMode{Smart, Fast, Immediate} {
		ok(t, i.Start(ctx))
		if err := i.Start(ctx); !errors.Is(err, errRunning) {
			t.Errorf("second Start = %v, want %v", err, errRunning)
		}
		ok(t, i.Stop(ctx, mode))
		if i.Running() || i.PID() != 0 {
			t.Errorf("Running after Stop(%d)", mode)
		}
		<-i.Done()
	}
	ok(t, i.Stop(ctx, Fast))
	ok(t, i.Remove())
}

func TestStartReturnsTheServersErrorMessage(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newInstance(t, "n1"))
	ok(t, i.Configure(map[string]string{"shared_buffers": "plenty"}))
	err := i.Start(ctx)
	if err == nil || !strings.Contains(err.Error(), `invalid value for parameter "shared_buffers": "plenty"`) {
		t.Errorf("Start = %v, want the server's message about shared_buffers", err)
	}
}

func TestKillLeavesNoProcessAndTheServerRecovers(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newInstance(t, "n1"))
	run(ctx, t, i, "CREATE TABLE t AS SELECT 1 AS x")
	tree, err := postmaster.Tree(i.PID())
	ok(t, err)
	if len(tree) < 5 {
		t.Fatalf("Tree = %v, want the postmaster and its helpers", tree)
	}
	ok(t, i.Kill())
	for _, q := range tree {
		if after, err := postmaster.Tree(q.PID); err != nil || slices.ContainsFunc(after, func(q postmaster.Stat) bool { return !q.Dead() }) {
			t.Errorf("process %d after Kill: %v, %v; want none alive", q.PID, after, err)
		}
	}
	ok(t, i.Kill())
	ok(t, i.Start(ctx))
	if got := ask(ctx, t, i, "SELECT x::text FROM t"); got != "1" {
		t.Errorf("row after the crash = %s, want 1", got)
	}
}

func TestFrozenServerAnswersOnlyAfterThaw(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newInstance(t, "n1"))
	conn, err := i.Connect(ctx)
	ok(t, err)
	defer conn.Close(ctx)
	ok(t, i.Freeze())
	ok(t, i.Freeze())
	tree, err := postmaster.Tree(i.PID())
	ok(t, err)
	for _, q := range tree {
		if q.Runs() {
			t.Errorf("process %d runs while frozen", q.PID)
		}
	}
	answered := make(chan error, 1)
	go func() { answered <- conn.Ping(ctx) }()
	select {
	case err := <-answered:
		t.Fatalf("frozen server answered: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	ok(t, i.Thaw())
	ok(t, <-answered)
	ok(t, i.Freeze())
	ok(t, i.Kill())
}

func TestReplicaFollowsAndIsPromoted(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	primary, replica := startedPair(ctx, t)
	run(ctx, t, primary, "INSERT INTO t VALUES (7)")
	await(ctx, t, replica, "SELECT count(*)::text FROM t WHERE x = 7", "1")
	ok(t, primary.Kill())
	begin := time.Now()
	ok(t, replica.Promote(ctx))
	t.Logf("promotion took %v", time.Since(begin))
	run(ctx, t, replica, "INSERT INTO t VALUES (8)")
	ok(t, replica.Promote(ctx))

	// The old primary starts again and writes, so it diverges. A rewind must remove its write.
	run(ctx, t, replica, "CHECKPOINT")
	ok(t, primary.Start(ctx))
	run(ctx, t, primary, "INSERT INTO t VALUES (9)")
	ok(t, primary.Stop(ctx, Fast))
	ok(t, primary.Rewind(ctx, replica.ConnString()))
	ok(t, primary.SetStandby(replica.ConnString()))
	ok(t, primary.Start(ctx))
	await(ctx, t, primary, "SELECT string_agg(x::text, ' ' ORDER BY x) FROM t", "7 8")
}

func TestReloadReturnsWhenSettingsAreRead(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newInstance(t, "n1"))
	for _, want := range []string{"it's", `back\slash`, ""} {
		ok(t, i.Configure(map[string]string{"cluster_name": "n1", "helios.note": want}))
		ok(t, i.Reload(ctx))
		if got := ask(ctx, t, i, "SHOW helios.note"); got != want {
			t.Errorf("helios.note = %q after Reload, want %q", got, want)
		}
	}
	ok(t, i.Stop(ctx, Fast))
	if err := i.Reload(ctx); !errors.Is(err, postmaster.ErrStopped) {
		t.Errorf("Reload of a stopped server = %v, want %v", err, postmaster.ErrStopped)
	}
}

func TestReloadReportsAWrongLineInTheConfiguration(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newInstance(t, "n1"))
	path := filepath.Join(i.Dir(), "postgresql.conf")
	before := must.ReadFile(t, path)
	for _, tt := range []struct {
		name, line string
		ignored    bool // true: the server ignores all changes of its files
	}{
		{"unknown parameter", "work_memory = 4MB", true},
		{"syntax error", "work_mem = 4MB 5MB", true},
		{"missing file", "include 'missing.conf'", true},
		{"wrong value", "work_mem = much", false},
		{"setting that needs a restart", "max_connections = 77", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ok(t, WriteFile(path, tt.line+"\n"+string(before)))
			ok(t, i.Configure(map[string]string{"helios.note": tt.name}))
			err := i.Reload(ctx)
			if errors.Is(err, ErrConfigFile) != tt.ignored || (!tt.ignored && err != nil) {
				t.Errorf("Reload with %q = %v, want ErrConfigFile: %v", tt.line, err, tt.ignored)
			}
			if tt.ignored && !strings.Contains(fmt.Sprint(err), "postgresql.conf line 1: ") {
				t.Errorf("Reload = %v, want file and line", err)
			}
			if applied := ask(ctx, t, i, "SELECT coalesce(current_setting('helios.note', true), '')") == tt.name; applied == tt.ignored {
				t.Errorf("other changes were applied: %v", applied)
			}
			ok(t, WriteFile(path, string(before)))
			ok(t, i.Reload(ctx))
		})
	}
}

// After the clock was set back, the new load time is before the old one.
func TestReloadEndsAfterTheClockWasSetBack(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newInstance(t, "n1"))
	conn, err := i.Connect(ctx)
	ok(t, err)
	defer conn.Close(ctx)
	ok(t, i.awaitLoad(ctx, conn, time.Now().Add(time.Hour)))
}

func TestCloneOfStoppedServerKeepsItsOwnPort(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	a, b := newInstance(t, "a"), newInstance(t, "b")
	initialise(ctx, t, a)
	ok(t, b.Clone(ctx, a))
	ok(t, a.Start(ctx))
	ok(t, b.Start(ctx))
	if got, want := ask(ctx, t, b, "SHOW port"), fmt.Sprint(b.cfg.Port); got != want {
		t.Errorf("port of the copy = %s, want %s", got, want)
	}
	if err := b.Clone(ctx, a); err == nil {
		t.Error("Clone over an existing data directory succeeded")
	}
}

// The log contains statements with their values.
func TestOnlyTheOwnerReadsTheLog(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newInstance(t, "n1"))
	ok(t, os.WriteFile(i.Log(), nil, 0o644)) // as earlier releases did
	ok(t, os.Chmod(i.Log(), 0o644))
	ok(t, i.Start(ctx))
	info, err := os.Stat(i.Log())
	ok(t, err)
	if mode := info.Mode().Perm(); mode != 0o600 {
		t.Errorf("the mode of the log is %o, want 600", mode)
	}
}

func TestAFailedStartQuotesTheEndOfALongLog(t *testing.T) {
	tier.CI(t)
	i := &Instance{cfg: Config{Log: filepath.Join(t.TempDir(), "log")}}
	ok(t, WriteFile(i.cfg.Log, strings.Repeat("LOG: restored a file\n", 100_000)+"FATAL: the cause\n"))
	if got := i.logTail(0).Error(); !strings.HasSuffix(got, "\nFATAL: the cause") || strings.Count(got, "\n") != 12 {
		t.Errorf("logTail = %q, want the last twelve lines", got)
	}
}

// writeData writes a file in the data directory.
func writeData(i *Instance, name, text string) error {
	return i.user.WriteFile(filepath.Join(i.Dir(), name), text)
}
