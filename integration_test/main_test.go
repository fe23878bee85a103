package integration_test

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/heliosdb/helios/internal/companion/guard"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// major is the major version of the servers, such as 15. Tests use it where an older server behaves
// differently.
var major int

// TestMain prints the version of PostgreSQL before it runs the tests.
func TestMain(m *testing.M) {
	if code, is := guard.Child(); is {
		os.Exit(code)
	}
	if settings := os.Getenv(relaySettings); settings != "" {
		os.Exit(runRelay(settings))
	}
	if flags := os.Getenv(companionFlags); flags != "" {
		os.Exit(runCompanion(flags))
	}
	ctx, cancel := context.WithTimeout(context.Background(), awaitLimit)
	err := findMajor(ctx)
	cancel()
	if err != nil {
		fmt.Println("PostgreSQL was not found:", err)
	}
	os.Exit(m.Run())
}

// findMajor sets major. It asks a server if the programs are not on this machine.
func findMajor(ctx context.Context) (err error) {
	if os.Getenv("HELIOS_TEST_POSTGRES") != "docker" {
		if programs, err := pgctl.FindBinaries(); err == nil {
			major = programs.Major()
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
	fmt.Println("PostgreSQL:", version+how)
	major, err = pgtest.Value[int](ctx, c.Primary(), "SELECT current_setting('server_version_num')::int / 10000")
	return err
}
