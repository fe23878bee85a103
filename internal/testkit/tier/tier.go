package tier

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"testing"
)

// Var is the environment variable that names the tier of a run.
const Var = "HELIOS_TEST_TIER"

// names are the tiers in their order. Each is the name of its function in lower case.
var names = []string{"quick", "ci", "nightly"}

// Quick declares a test that runs in every tier.
func Quick(t testing.TB) {
	t.Helper()
	skipUnless(t, "quick")
}

// CI declares a test that make test skips.
func CI(t testing.TB) {
	t.Helper()
	skipUnless(t, "ci")
}

// Nightly declares a test that make test and make ci skip.
func Nightly(t testing.TB) {
	t.Helper()
	skipUnless(t, "nightly")
}

// Alone declares a test of the tier nightly that needs the whole machine. In a package whose tests start
// servers, no other test runs beside it.
func Alone(t testing.TB) {
	t.Helper()
	skipUnless(t, "nightly")
}

// Size returns the amount of work for the short form of a test with -short, and otherwise for the long one.
func Size[T any](short, long T) T {
	if testing.Short() {
		return short
	}
	return long
}

func skipUnless(t testing.TB, name string) {
	t.Helper()
	runs, err := Runs(name)
	if err != nil {
		t.Fatal(err)
	}
	if !runs {
		t.Skipf("make %s runs it", name)
	}
}

// Runs reports whether the current run includes the tier with this name.
func Runs(name string) (bool, error) {
	run := cmp.Or(os.Getenv(Var), "nightly")
	for _, given := range []string{name, run} {
		if !slices.Contains(names, given) {
			return false, fmt.Errorf("there is no tier %q: choose quick, ci or nightly", given)
		}
	}
	return slices.Index(names, name) <= slices.Index(names, run), nil
}
