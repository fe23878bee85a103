// Package sample has tests with known outcomes.
package sample

import (
	"os"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestNeedsTheMachine(t *testing.T) { tier.Alone(t) }

func TestPasses(t *testing.T) { tier.Quick(t) }

func TestAtNight(t *testing.T) { tier.Nightly(t) }

func FuzzSeeds(f *testing.F) {
	f.Add(1)
	f.Fuzz(func(t *testing.T, _ int) { t.Error("a wrong seed") })
}

func TestIsSkipped(t *testing.T) {
	tier.Quick(t)
	t.Skip("nothing to do")
}

func TestParts(t *testing.T) {
	tier.Quick(t)
	t.Run("first", func(t *testing.T) { t.Skip("the first part") })
	t.Run("second", func(t *testing.T) { t.Error("the second part") })
}

func TestFailsWithoutServers(t *testing.T) {
	tier.Quick(t)
	t.Error("wrong result")
}

func TestFailsAlwaysWithServers(t *testing.T) {
	tier.Quick(t)
	startServer(t)
	t.Error("wrong again")
}

// These tests fail only in their first run.
func TestFailsOnceA(t *testing.T) {
	tier.Quick(t)
	failOnce(t)
}

func TestFailsOnceB(t *testing.T) {
	tier.Quick(t)
	failOnce(t)
}

func TestFailsOnceC(t *testing.T) {
	tier.Quick(t)
	failOnce(t)
}

func TestFailsOnceD(t *testing.T) {
	tier.Quick(t)
	failOnce(t)
}

func failOnce(t *testing.T) {
	t.Helper()
	startServer(t)
	been := os.Getenv("SAMPLE_DIR") + "/" + t.Name()
	if os.Remove(been) == nil {
		return
	}
	if err := os.WriteFile(been, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Error("the machine is busy")
}

// startServer creates the file that pgtest creates when a test starts a server.
func startServer(t *testing.T) {
	t.Helper()
	if err := os.WriteFile(os.Getenv("HELIOS_TEST_STARTED"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
}
