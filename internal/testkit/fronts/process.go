package fronts

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/wait"
)

// A process is a program with a temporary directory for its files.
type process struct{ program, dir string }

// newProcess finds a program and creates its directory.
func newProcess(t testing.TB, program string) process {
	t.Helper()
	bin := fetched.Programs(t, "get-fronts")
	dir, err := pgctl.MakeTempDir("helios-front-")
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, os.RemoveAll(dir)) })
	return process{filepath.Join(bin, program), dir}
}

// write creates a file in the directory of the process, and returns its path.
func (p process) write(t testing.TB, name, content string) string {
	t.Helper()
	path := filepath.Join(p.dir, name)
	pgtest.OK(t, pgctl.WriteFile(path, content))
	return path
}

// supervisor runs a program until its own input ends. That also happens if the test is killed.
const supervisor = `"$@" >"$0/log" 2>&1 & read -r _; kill -9 $!; wait; tail -n 30 "$0/log"; rm -rf "$0"`

// start runs the program until the end of the test, or until kill is called, which also removes the
// directory. If the test fails, it logs the last output.
func (p process) start(t testing.TB, args ...string) (kill func()) {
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
func awaitListener(t testing.TB, network, addr string) {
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
func Port(t testing.TB) string {
	t.Helper()
	port, err := ports.Take()
	pgtest.OK(t, err)
	t.Cleanup(func() { ports.Give(port) })
	return strconv.Itoa(port)
}

// Addr returns a free host:port on 127.0.0.1, which belongs to the test until it ends.
func Addr(t testing.TB) string {
	t.Helper()
	return net.JoinHostPort("127.0.0.1", Port(t))
}
