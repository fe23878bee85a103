package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/cmd/helios/internal/demo"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/netns"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

// needPostgres skips a test if PostgreSQL is not installed, except with CI=true.
func needPostgres(t *testing.T) {
	t.Helper()
	t.Setenv("HELIOS_TEST_POSTGRES", "local") // the demo supports only local servers
	if _, err := pgctl.FindBinaries(); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
}

// runDemo runs a demo of three seconds and returns its summary.
func runDemo(t *testing.T, flags ...string) demo.Summary {
	t.Helper()
	needPostgres(t)
	args := append([]string{"demo", "--json", "--duration", "3s"}, flags...)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	code, out, stderr := runHelios(ctx, "", args...)
	var s demo.Summary
	if err := json.Unmarshal([]byte(out), &s); err != nil {
		t.Fatalf("%q = %d, %q: %v in %s", args, code, stderr, err, out)
	}
	t.Logf("%+v", s)
	if code != cli.ExitOK || stderr != "" {
		t.Errorf("%q = %d, %q, want %d and nothing", args, code, stderr, cli.ExitOK)
	}
	if s.Stale != 0 || s.DualAcks != 0 || s.Errors != 0 {
		t.Errorf("%q: %d stale reads, %d dual acks, %d errors, want none: %q", args, s.Stale, s.DualAcks, s.Errors, s.FirstErrors)
	}
	if s.Reads == 0 || s.Writes == 0 || len(s.ReadsByNode) != 3 {
		t.Errorf("%q: %d reads (%v) and %d writes, want more", args, s.Reads, s.ReadsByNode, s.Writes)
	}
	if s.Failovers == 0 || s.GapMS <= 0 || s.PromotedMS <= 0 || len(s.Primaries) != 2 {
		t.Errorf("%q: primaries %q, write gap %v ms, want a failover", args, s.Primaries, s.GapMS)
	}
	return s
}

func TestDemo(t *testing.T) {
	tier.CI(t)
	for name, flags := range map[string][]string{
		"crash":              nil,
		"frozen, semisync":   {"--nemesis=freeze", "--semisync"},
		"handed over":        {"--nemesis=switchover"},
		"without companions": {"--no-companion"},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "crash" {
				tier.Nightly(t) // integration_test covers these faults too
			}
			s := runDemo(t, flags...)
			if flags != nil && s.Lost+s.OutsideLost != 0 {
				t.Errorf("demo lost %d writes, and %d of the outsider, want none", s.Lost, s.OutsideLost)
			}
			if name == "without companions" {
				return
			}
			if s.PromoteMS <= 0 || s.RejoinMS <= 0 || s.OutsideAcks == 0 {
				t.Errorf("promotion took %v ms, the return of the old primary %v ms, and the outsider had %d writes; want none of them 0", s.PromoteMS, s.RejoinMS, s.OutsideAcks)
			}
		})
	}
}

func TestDemoWithAPartition(t *testing.T) {
	tier.Nightly(t)
	needPostgres(t)
	if err := netns.Available(); err != nil {
		code, _, stderr := runHelios(t.Context(), "", "demo", "--nemesis=partition")
		if want := "helios: demo: --nemesis partition: " + err.Error(); code != cli.ExitFailed || !strings.HasPrefix(stderr, want) {
			t.Errorf("demo = %d, %q, want %d, %q", code, stderr, cli.ExitFailed, want)
		}
		return
	}
	s := runDemo(t, "--nemesis=partition", "--semisync")
	if s.Lost+s.OutsideLost != 0 || s.RejoinMS <= 0 {
		t.Errorf("demo lost %d writes, and %d of the outsider, want none; the old primary was back after %v ms", s.Lost, s.OutsideLost, s.RejoinMS)
	}
}

// alarm is a writer. When its output contains the string in the field text, it calls the function
// in the field ring.
type alarm struct {
	text string
	ring func()

	mu  sync.Mutex
	all bytes.Buffer // guarded by mu
}

func (a *alarm) Write(p []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.all.Write(p)
	if bytes.Contains(p, []byte(a.text)) {
		a.ring()
	}
	return len(p), nil
}

// tempRoot creates a directory in which demos create their own directories.
func tempRoot(t *testing.T) string {
	t.Helper()
	root, err := pgctl.MakeTempDir("demo-test-")
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, os.RemoveAll(root)) })
	t.Setenv("TMPDIR", root)
	return root
}

// wantNothingIn fails the test if root contains a file, or if a process uses it.
func wantNothingIn(t *testing.T, root string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(root, "*"))
	pgtest.OK(t, err)
	if len(files) > 0 {
		t.Errorf("files left: %q", files)
	}
	processes, err := filepath.Glob("/proc/[0-9]*") // none except on Linux
	pgtest.OK(t, err)
	for _, p := range processes {
		at, _ := os.Readlink(p + "/cwd")
		told, _ := os.ReadFile(p + "/cmdline")
		if strings.Contains(at, root) || bytes.Contains(told, []byte(root)) {
			t.Errorf("process left: %s in %s: %q", filepath.Base(p), at, told)
		}
	}
}

// interruptDemo runs a demo. It interrupts the demo when its output contains the given text, or
// when a file matches the pattern.
func interruptDemo(t *testing.T, text, pattern string, flags ...string) {
	t.Helper()
	needPostgres(t)
	root := tempRoot(t)
	ctx, interrupt := context.WithTimeout(t.Context(), 3*time.Minute)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer interrupt()
	if pattern != "" {
		watching.Go(func() {
			if awaitFile(ctx, filepath.Join(root, pattern)) {
				interrupt()
			}
		})
	}
	var errs bytes.Buffer
	out := &alarm{text: text, ring: interrupt}
	code := cli.Run(ctx, commands(), append([]string{"demo", "--duration", "4s"}, flags...), cli.Streams{In: strings.NewReader(""), Out: out, Err: &errs})
	if want := "helios: demo: interrupted; its servers and files were removed\n"; code != cli.ExitInterrupted || errs.String() != want {
		t.Errorf("run = %d, %q, want %d, %q", code, errs.String(), cli.ExitInterrupted, want)
	}
	if !errors.Is(ctx.Err(), context.Canceled) {
		t.Errorf("the demo ended before it was interrupted: %v", ctx.Err())
	}
	wantNothingIn(t, root)
}

// awaitFile waits for a file that matches the pattern; false if ctx ends first.
func awaitFile(ctx context.Context, pattern string) bool {
	for ctx.Err() == nil {
		if found, err := filepath.Glob(pattern); err != nil || len(found) > 0 {
			return true
		}
		wait.For(ctx, time.Millisecond)
	}
	return false
}

// neverPrinted is a text that no demo prints.
const neverPrinted = "\x00"

func TestInterruptedDemoCleansUp(t *testing.T) {
	tier.Nightly(t)
	needPostgres(t)
	pgtest.New(t, pgtest.Options{}) // creates the templates of this process outside of the demo's directory
	for name, tt := range map[string]struct {
		text, file string
		flags      []string
	}{
		"before it starts":              {"starting", "", nil},
		"while the first node is made":  {neverPrinted, "*/n1/base/1", nil},
		"while the others are copied":   {neverPrinted, "*/n[23].clone/base", nil},
		"under load":                    {" reads n1", "", nil},
		"in the failover":               {"crashes", "", nil},
		"while a node is frozen":        {"takes writes", "", []string{"--nemesis=freeze"}},
		"while a node has just frozen":  {"freezes", "", []string{"--nemesis=freeze"}},
		"while a node comes back":       {"is started again", "", nil},
		"without companions":            {"crashes", "", []string{"--no-companion"}},
		"without companions, promoted":  {"is promoted", "", []string{"--no-companion"}},
		"without companions, a cluster": {"starting", "", []string{"--no-companion"}},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && !slices.Contains([]string{"while the others are copied", "under load", "without companions"}, name) {
				t.Skip("some moments are enough for a short run")
			}
			interruptDemo(t, tt.text, tt.file, tt.flags...)
		})
	}
}

// closedWriter is a pipe whose reader has exited.
type closedWriter struct{}

func (closedWriter) Write([]byte) (int, error) { return 0, syscall.EPIPE }

func TestDemoEndsWhenItsOutputIsClosed(t *testing.T) {
	tier.Quick(t)
	needPostgres(t)
	root := tempRoot(t)
	code := cli.Run(pgtest.Context(t), commands(), []string{"demo"}, cli.Streams{In: strings.NewReader(""), Out: closedWriter{}, Err: io.Discard})
	if code != cli.ExitInterrupted {
		t.Errorf("run = %d, want %d", code, cli.ExitInterrupted)
	}
	wantNothingIn(t, root)
}
