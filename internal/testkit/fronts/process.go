package fronts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/wait"
)

// programs returns the directory that scripts/get-fronts prints. Tests run in the directory of their
// package, so it looks for the script in the directories above.
var programs = sync.OnceValues(func() (string, error) {
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		script := filepath.Join(dir, "scripts", "get-fronts")
		if _, err := os.Stat(script); err != nil {
			continue
		}
		var said strings.Builder
		cmd := exec.CommandContext(context.Background(), script)
		cmd.Stderr = &said
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("scripts/get-fronts: %w: %s", err, &said)
		}
		return strings.TrimSpace(string(out)), nil
	}
	return "", errors.Join(errors.New("scripts/get-fronts was not found"), err)
})

// A process is a program with a temporary directory for its files.
type process struct{ program, dir string }

// newProcess finds a program and creates its directory.
func newProcess(t pgtest.TB, program string) process {
	t.Helper()
	bin, err := programs()
	if err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	pgtest.OK(t, err)
	dir, err := pgctl.MakeTempDir("helios-front-")
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, os.RemoveAll(dir)) })
	return process{filepath.Join(bin, program), dir}
}

// write creates a file in the directory of the process, and returns its path.
func (p process) write(t pgtest.TB, name, content string) string {
	t.Helper()
	path := filepath.Join(p.dir, name)
	pgtest.OK(t, pgctl.WriteFile(path, content))
	return path
}

// supervisor runs a program until its own input ends. That also happens if the test is killed.
const supervisor = `"$@" >"$0/log" 2>&1 & read -r _; kill -9 $!; wait; tail -n 30 "$0/log"; rm -rf "$0"`

// start runs the program until the end of the test, or until kill is called, which also removes the
// directory. If the test fails, it logs the last output.
func (p process) start(t pgtest.TB, args ...string) (kill func()) {
	t.Helper()
	args = append([]string{"-c", supervisor, p.dir, p.program}, args...)
	cmd, err := pgctl.Command(context.WithoutCancel(t.Context()), p.dir, "/bin/sh", args...)
	pgtest.OK(t, err)
	var output strings.Builder
	cmd.Dir, cmd.Stdout = "/", &output
	input, err := cmd.StdinPipe()
	pgtest.OK(t, err)
	pgtest.OK(t, cmd.Start())
	kill = sync.OnceFunc(func() { pgtest.OK(t, errors.Join(input.Close(), cmd.Wait())) })
	t.Cleanup(func() {
		kill()
		if t.Failed() {
			t.Logf("log of %s ends with:\n%s", filepath.Base(p.program), &output)
		}
	})
	return kill
}

// awaitListener returns when an address accepts connections.
func awaitListener(t pgtest.TB, network, addr string) {
	t.Helper()
	ctx := pgtest.Context(t)
	for {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err == nil {
			pgtest.OK(t, conn.Close())
			return
		}
		if ended := wait.For(ctx, 10*time.Millisecond); ended != nil {
			t.Fatal(errors.Join(ended, err))
		}
	}
}

// Port returns a free port, which belongs to the test until it ends.
func Port(t pgtest.TB) string {
	t.Helper()
	port, err := pgtest.TakePort(t.Context())
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.GivePort(port) })
	return strconv.Itoa(port)
}

// Addr returns a free host:port on 127.0.0.1, which belongs to the test until it ends.
func Addr(t pgtest.TB) string {
	t.Helper()
	return net.JoinHostPort("127.0.0.1", Port(t))
}
