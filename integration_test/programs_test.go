package integration_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"

	osexec "os/exec"
)

// postgresPrograms returns PostgreSQL's programs on this machine. Without them the test is skipped, but with
// CI=true it fails.
func postgresPrograms(t testing.TB) pgctl.Binaries {
	t.Helper()
	found, err := pgctl.FindBinaries()
	if err != nil && os.Getenv("CI") != "true" {
		t.Skip("this test needs PostgreSQL on this machine:", err)
	}
	pgtest.OK(t, err)
	return found
}

// runScript runs a script of the repository, and returns what it prints.
func runScript(ctx context.Context, name string, args ...string) (string, error) {
	var said strings.Builder
	cmd := osexec.CommandContext(ctx, "../scripts/"+name, args...)
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("scripts/%s: %w\n%s%s", name, err, out, &said)
	}
	return strings.TrimSpace(string(out)), nil
}

// getPrograms runs a script that gets programs, and returns their place. If the script fails, the test is
// skipped, but with CI=true it fails.
func getPrograms(t testing.TB, script string, args ...string) string {
	t.Helper()
	place, err := runScript(t.Context(), script, args...)
	if err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	pgtest.OK(t, err)
	return place
}

// outputOf runs a command that must succeed, and returns all that it prints.
func outputOf(t testing.TB, cmd *osexec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	return string(out)
}

// runAsServer runs a program of PostgreSQL in dir as the server's user. The program must succeed.
func runAsServer(t testing.TB, dir, input, program string, args ...string) {
	t.Helper()
	cmd, err := pgctl.Command(pgtest.Context(t), dir, postgresPrograms(t).Program(program), args...)
	pgtest.OK(t, err)
	cmd.Stdin = strings.NewReader(input)
	outputOf(t, cmd)
}
