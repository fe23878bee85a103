package harness

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/heliosdb/helios/internal/companion/guard"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// Major is the major version of the servers, such as 15. Tests use it where an older server behaves
// differently.
var Major int

// Main runs the tests of a package for its TestMain, and returns the exit code. It first sets Major.
// In a process that was started as the guard of a server, it runs the guard instead.
func Main(m *testing.M) int {
	if code, is := guard.Child(); is {
		return code
	}
	ctx, cancel := context.WithTimeout(context.Background(), AwaitLimit)
	err := findMajor(ctx)
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stdout, "PostgreSQL was not found:", err)
	}
	return m.Run()
}

// findMajor sets Major. It asks a server if the programs are not on this machine.
func findMajor(ctx context.Context) (err error) {
	if os.Getenv("HELIOS_TEST_POSTGRES") != "docker" {
		if programs, err := pgctl.FindBinaries(); err == nil {
			Major = programs.Major()
			return nil
		}
	}
	c, err := pgtest.Start(ctx, pgtest.Options{})
	if err != nil {
		return err
	}
	defer func() {
		if e := c.Close(); err == nil {
			err = e
		}
	}()
	version, err := pgtest.Value[string](ctx, c.Primary(), "SELECT version()")
	if err != nil {
		return err
	}
	how := ""
	if c.TLS() != nil {
		how = ", over TLS"
	}
	fmt.Fprintln(os.Stdout, "PostgreSQL:", version+how)
	Major, err = pgtest.Value[int](ctx, c.Primary(), "SELECT current_setting('server_version_num')::int / 10000")
	return err
}
