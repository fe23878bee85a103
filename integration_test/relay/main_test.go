// Package relay_test runs relays between real PostgreSQL servers, and decodes the WAL of such servers. Each
// file has one subject.
package relay_test

import (
	"cmp"
	"os"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
)

// TestMain runs the tests, unless a test has started this binary as a relay.
func TestMain(m *testing.M) {
	if settings := os.Getenv(relaySettings); settings != "" {
		os.Exit(runRelay(settings))
	}
	os.Exit(harness.Main(m))
}

// thisProgram returns the path of the test binary that runs as a relay. clustertests finds the name
// of the variable in this package, and sets it to a build without the race detector.
func thisProgram() string { return cmp.Or(os.Getenv("HELIOS_TEST_PLAIN"), os.Args[0]) }
