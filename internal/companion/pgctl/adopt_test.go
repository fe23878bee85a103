package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

// newDetached returns a detached server in its own directory. It is stopped at the end of
// the test, whichever process started it.
func newDetached(t testing.TB, name string) *Instance {
	t.Helper()
	i := newInstance(t, name)
	cfg := i.cfg
	cfg.Detached = true
	return detachedFrom(t, cfg)
}

// detachedFrom is like New. At the end of the test it stops the server, even if another Instance
// has started it.
func detachedFrom(t testing.TB, cfg Config) *Instance {
	t.Helper()
	i, err := New(cfg)
	ok(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if _, err := i.Adopt(ctx); err != nil {
			t.Errorf("Adopt of %s at the end: %v", cfg.Name, err)
		}
		if err := i.HardStop(ctx, patience); err != nil {
			t.Errorf("HardStop of %s: %v", cfg.Name, err)
		}
	})
	return i
}

// adopt makes i adopt its server, which must run.
func adopt(ctx context.Context, t testing.TB, i *Instance) {
	t.Helper()
	if found, err := i.Adopt(ctx); !found || err != nil {
		t.Fatalf("Adopt of the running %s = %v, %v; want true", i.cfg.Name, found, err)
	}
}

// adopted returns another Instance that has adopted the running server of i.
func adopted(ctx context.Context, t testing.TB, i *Instance) *Instance {
	t.Helper()
	other := detachedFrom(t, Config{Binaries: i.cfg.Binaries, Name: i.cfg.Name, Dir: i.cfg.Dir, Log: i.cfg.Log, Detached: true})
	adopt(ctx, t, other)
	return other
}

func TestAdoptedServerCanBeControlled(t *testing.T) {
	tier.CI(t)
	ctx, first := started(t, newDetached(t, "n1"))
	second := adopted(ctx, t, first)
	if got, want := second.PID(), first.PID(); got != want || !second.Running() {
		t.Errorf("PID of the adopted server = %d, running %v; want %d", got, second.Running(), want)
	}
	if got, want := second.ConnString(), first.ConnString(); got != want {
		t.Errorf("ConnString of the adopted server = %s, want %s", got, want)
	}
	first.Release()
	if first.Running() {
		t.Error("Running is true after Release")
	}
	ok(t, second.Configure(map[string]string{"helios.note": "mine"}))
	ok(t, second.Reload(ctx))
	if got := ask(ctx, t, second, "SHOW helios.note"); got != "mine" {
		t.Errorf("helios.note = %q after Reload, want mine", got)
	}
	ok(t, second.Freeze())
	ok(t, second.Thaw())
	ok(t, second.Stop(ctx, Fast))
	<-second.Done()
	if second.Running() || second.PID() != 0 {
		t.Error("Running after Stop")
	}
	ok(t, second.Start(ctx))
	if got := ask(ctx, t, second, "SHOW helios.note"); got != "mine" {
		t.Errorf("helios.note = %q after a restart, want mine", got)
	}
	ok(t, second.Kill())
	if found, err := first.Adopt(ctx); found || err != nil {
		t.Errorf("Adopt of a killed server = %v, %v; want false", found, err)
	}
}

func TestSettingsOfAnEarlierProcessAreKept(t *testing.T) {
	tier.CI(t)
	ctx, first := started(t, newDetached(t, "n1"))
	ok(t, first.Configure(map[string]string{"helios.a": `it's a \ slash`, "helios.b": "old"}))
	second := adopted(ctx, t, first)
	ok(t, second.Configure(map[string]string{"helios.b": "new"}))
	ok(t, second.Reload(ctx))
	if got, want := ask(ctx, t, second, "SHOW helios.a")+","+ask(ctx, t, second, "SHOW helios.b"), `it's a \ slash,new`; got != want {
		t.Errorf("settings = %q, want %q", got, want)
	}
}

func TestStaleLockFileIsNotAdopted(t *testing.T) {
	tier.CI(t)
	i := newDetached(t, "n1")
	ok(t, MakeDir(i.Dir()))
	gone := exec.Command("true")
	ok(t, gone.Run())
	for name, pid := range map[string]int{
		"our own process ID":      os.Getpid(),
		"process 1":               1,
		"a process that ended":    gone.Process.Pid,
		"single-user mode, ended": -gone.Process.Pid,
	} {
		content := fmt.Sprintf("%d\n%s\n%d\n5432\n/tmp\n127.0.0.1\n\nready   \n", pid, i.Dir(), time.Now().Unix())
		ok(t, WriteFile(filepath.Join(i.Dir(), "postmaster.pid"), content))
		if found, err := i.Adopt(testContext(t)); found || err != nil {
			t.Errorf("%s: Adopt = %v, %v; want false", name, found, err)
		}
	}
}

func TestServerOfAnotherDirectoryIsNotAdopted(t *testing.T) {
	tier.CI(t)
	ctx, other := started(t, newInstance(t, "other"))
	i := newDetached(t, "n1")
	ok(t, MakeDir(i.Dir()))
	content, err := os.ReadFile(filepath.Join(other.Dir(), "postmaster.pid"))
	ok(t, err)
	ok(t, WriteFile(filepath.Join(i.Dir(), "postmaster.pid"), string(content)))
	if found, err := i.Adopt(ctx); found || err != nil {
		t.Errorf("Adopt by the file of another server = %v, %v; want false", found, err)
	}
}

func TestEndOfAKilledPostmasterIsDetected(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newDetached(t, "n1"))
	second := adopted(ctx, t, i)
	begin := time.Now()
	ok(t, syscall.Kill(second.PID(), syscall.SIGKILL))
	<-second.Done()
	t.Logf("kill -9 was detected after %v", time.Since(begin))
	<-i.Done()
}

func TestStartFailsIfTheServerAlreadyRuns(t *testing.T) {
	tier.CI(t)
	ctx, i := started(t, newDetached(t, "n1"))
	other := detachedFrom(t, i.cfg)
	if err := other.Start(ctx); !errors.Is(err, errRunning) {
		t.Errorf("Start of a server that runs unadopted = %v, want %v", err, errRunning)
	}
	if !i.Running() || !strings.Contains(i.Status(), "ready") {
		t.Errorf("the status of the server is %q after that", i.Status())
	}
}

// If the sockets are in the data directory, a rewind leaves two socket lock files in it: that of the
// source, and an empty one for our own socket. Neither is a configuration file.
func TestServerStartsDespiteForeignSocketLocks(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	ok(t, i.Configure(map[string]string{"unix_socket_directories": i.Dir()}))
	_, port := i.endpoint()
	for _, port := range []int{port, port + 1} {
		ok(t, WriteFile(filepath.Join(i.Dir(), fmt.Sprintf(".s.PGSQL.%d.lock", port)), ""))
	}
	ok(t, i.conf.SaveConfigFiles())
	saved, err := filepath.Glob(filepath.Join(i.cfg.State, "keep", "*"))
	ok(t, err)
	if len(saved) == 0 || slices.ContainsFunc(saved, func(path string) bool { return strings.HasPrefix(filepath.Base(path), ".s.") }) {
		t.Errorf("saved configuration files = %v, want some, and no sockets among them", saved)
	}
	ok(t, i.Start(ctx))
}

func TestStartContinuesAfterItsContextEnds(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	short, cancel := context.WithCancelCause(ctx)
	cancel(errors.New("cannot wait"))
	err := i.Start(short)
	if !errors.Is(err, ErrStarting) || !i.Running() {
		t.Fatalf("Start = %v, running %v; want %v", err, i.Running(), ErrStarting)
	}
	ok(t, i.AwaitReady(ctx))
}
