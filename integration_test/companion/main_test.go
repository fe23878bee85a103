// Package companion_test runs companions beside real PostgreSQL servers, and causes faults in both. Each file
// has one subject.
package companion_test

import (
	"cmp"
	"os"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/guard"
)

// TestMain runs the tests, unless a test has started this binary as a companion.
func TestMain(m *testing.M) {
	if code, is := guard.Child(); is { // a companion starts no guard unless its program has called this
		os.Exit(code)
	}
	if flags := os.Getenv(companionFlags); flags != "" {
		os.Exit(runCompanion(flags))
	}
	os.Exit(harness.Main(m))
}

// thisProgram returns the path of the test binary that runs as a companion. clustertests finds the name
// of the variable in this package, and sets it to a build without the race detector.
func thisProgram() string { return cmp.Or(os.Getenv("HELIOS_TEST_PLAIN"), os.Args[0]) }
