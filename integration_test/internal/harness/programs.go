package harness

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// ModulePath is the module that applications require.
const ModulePath = "github.com/heliosdb/helios"

// PostgresPrograms returns PostgreSQL's programs on this machine. Without them the test is skipped, but with
// CI=true it fails.
func PostgresPrograms(t testing.TB) pgctl.Binaries {
	t.Helper()
	found, err := pgctl.FindBinaries()
	if err != nil && os.Getenv("CI") != "true" {
		t.Skip("this test needs PostgreSQL on this machine:", err)
	}
	pgtest.OK(t, err)
	return found
}

// PostgresCommand returns a command of the server's PostgreSQL installation. The command uses the time zone
// UTC.
func PostgresCommand(ctx context.Context, b pgctl.Binaries, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, b.Program(name), args...)
	cmd.Env = append(os.Environ(), "TZ=UTC", "LC_ALL=C")
	return cmd
}

// RunAsServer runs a program of PostgreSQL in dir as the server's user. The program must succeed.
func RunAsServer(t testing.TB, dir, input, program string, args ...string) {
	t.Helper()
	cmd, err := pgctl.Command(pgtest.Context(t), dir, PostgresPrograms(t).Program(program), args...)
	pgtest.OK(t, err)
	cmd.Stdin = strings.NewReader(input)
	OutputOf(t, cmd)
}

// OutputOf runs a command that must succeed, and returns all that it prints.
func OutputOf(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	return string(out)
}

// Succeed runs a command that must succeed, and returns its output.
func Succeed(t *testing.T, command string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), AwaitLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, command, args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", command, strings.Join(args, " "), err, out, stderr.Bytes())
	}
	return string(out)
}

// BuildGo builds a package or a file. It writes the result to the path in program, and returns this
// path. Without debug information the build takes half the time.
func BuildGo(t *testing.T, program, what string) string {
	t.Helper()
	Succeed(t, "go", "build", "-ldflags=-s -w", "-o", program, what)
	return program
}

// Helios returns the path of the helios command of this checkout. scripts/test builds it once for
// all tests. Without that script, each call builds it.
func Helios(t *testing.T) string {
	t.Helper()
	if built := os.Getenv("HELIOS_TEST_COMMAND"); built != "" {
		return built
	}
	return BuildGo(t, filepath.Join(TempDirOfServers(t), "helios"), ModulePath+"/cmd/helios")
}

// NeedHistory skips the test if the checkout lacks the commit, as a shallow clone may.
func NeedHistory(t testing.TB, commit string) {
	t.Helper()
	if err := exec.CommandContext(t.Context(), "git", "-c", "safe.directory=*", "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		t.Skipf("this checkout has no commit %s: run git fetch --unshallow", commit)
	}
}
