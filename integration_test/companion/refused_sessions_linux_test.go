package companion_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// startupOf returns the process ID of the startup process of a postmaster; 0 if it has none.
func startupOf(postmaster int) int {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", postmaster))
	for child := range strings.FieldsSeq(string(children)) {
		if title, _ := os.ReadFile("/proc/" + child + "/cmdline"); bytes.Contains(title, []byte(": startup")) { // the title of a new backend ends with the same word
			pid, _ := strconv.Atoi(child)
			return pid
		}
	}
	return 0
}

// holdInCrashRecovery kills a backend, as the OOM killer does, and stops the startup process that then
// recovers the server. It returns the ID of that process.
func holdInCrashRecovery(t *testing.T, n *companions.Node) (startup int) {
	t.Helper()
	postmaster := postmasterOf(t, n)
	harness.Await(t, "the recovery of "+n.Name+" to be held", func() bool {
		conn := connectTo(t, n)
		defer conn.Close(context.Background())
		pgtest.OK(t, syscall.Kill(int(conn.PgConn().PID()), syscall.SIGKILL))
		for range 100_000 { // without pauses, because the recovery is short
			if startup = startupOf(postmaster); startup != 0 {
				break
			}
		}
		if startup == 0 || syscall.Kill(startup, syscall.SIGSTOP) != nil {
			return false
		}
		if late, err := reach(pgtest.Context(t), n); err == nil {
			late.Close(context.Background())
			return false
		}
		return true
	})
	return startup
}

func TestAPrimaryThatRefusesEverySessionIsReplaced(t *testing.T) {
	tier.Nightly(t)
	for name, refuse := range map[string]func(*testing.T, *companions.Node){
		"long crash recovery": func(t *testing.T, n *companions.Node) { holdInCrashRecovery(t, n) },
		"smart shutdown that waits": func(t *testing.T, n *companions.Node) {
			conn := connectTo(t, n)
			t.Cleanup(func() { conn.Close(context.Background()) })
			pgtest.OK(t, syscall.Kill(postmasterOf(t, n), syscall.SIGTERM))
		},
		"library that sessions cannot load": func(t *testing.T, n *companions.Node) {
			execOn(t, n, "ALTER SYSTEM SET session_preload_libraries = absent", "SELECT pg_reload_conf()")
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--replication_mode=semisync", "--promote_budget=4s"}})
			old := primaryOf(t, c)
			execOn(t, old, "CREATE TABLE kept AS SELECT 1")
			refuse(t, old)
			awaitHealthRoute(t, old, "/primary", http.StatusServiceUnavailable, "")
			next := c.Node(awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name)).Primary)
			execOn(t, next, "INSERT INTO kept SELECT * FROM kept")
			if !strings.HasPrefix(name, "library") { // the wrong setting stays on the old primary
				awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(3))
			}
		})
	}
}

// No other node can take over, and a restart would begin the recovery again. A full server works.
func TestALonePrimaryIsNotStoppedForRefusingSessions(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 1, Flags: []string{"--promote_budget=2s"}})
	n := primaryOf(t, c)
	postmaster := postmasterOf(t, n)
	startup := holdInCrashRecovery(t, n)
	const refusal = "the database system is" // "in recovery mode", or later "not yet accepting connections"
	awaitHealthRoute(t, n, "/health", http.StatusServiceUnavailable, refusal)
	awaitFinding(t, c, "refuses_sessions", n, refusal)
	began := time.Now()
	awaitBulletin(t, c, "promote_budget has passed twice", func(b *topology.Bulletin) bool {
		return b.Nodes[0].State == "starting" && time.Since(began)-b.Nodes[0].Age > 4*time.Second
	})
	pgtest.OK(t, syscall.Kill(startup, syscall.SIGCONT))
	awaitHealthRoute(t, n, "/primary", http.StatusOK, "")

	harness.Await(t, "the server to be full", func() bool {
		for {
			conn, err := reach(pgtest.Context(t), n)
			if err != nil {
				return harness.SQLState(err) == "53300" && hasFinding(t, c, "no_session", n, "too many clients")
			}
			t.Cleanup(func() { conn.Close(context.Background()) })
		}
	})
	awaitHealthRoute(t, n, "/primary", http.StatusOK, "")
	if now := postmasterOf(t, n); now != postmaster {
		t.Errorf("the postmaster is process %d, want still %d", now, postmaster)
	}
}
