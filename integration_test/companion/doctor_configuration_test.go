package companion_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/server/doctor"
	"github.com/heliosdb/helios/topology"
)

// awaitHealthRoute returns when a health route of the node answers with the status, and a reason that
// contains the text.
func awaitHealthRoute(t *testing.T, n *companions.Node, path string, status int, reason string) {
	t.Helper()
	asker := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, DialContext: n.Dial, TLSClientConfig: n.TLS()}}
	harness.Await(t, fmt.Sprintf("%s of %s to answer %d %q", path, n.Name, status, reason), func() bool {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, urlOf(n, path), nil)
		pgtest.OK(t, err)
		res, err := asker.Do(req)
		if err != nil {
			return false
		}
		defer res.Body.Close()
		var h api.Health
		return json.NewDecoder(res.Body).Decode(&h) == nil && res.StatusCode == status && strings.Contains(h.Reason, reason)
	})
}

// problemsOf returns the problems that helios doctor finds without --dsn and --pgdata.
func problemsOf(t *testing.T, c *companions.Cluster) []doctor.Finding {
	t.Helper()
	r := doctor.Request{Addrs: companionAddrs(c.Nodes), Options: client.Options{TLS: c.Nodes[0].TLS(), Timeout: 5 * time.Second, Dial: c.Dial}}
	return slices.DeleteFunc(doctor.Look(pgtest.Context(t), r), func(f doctor.Finding) bool {
		return f.Severity != doctor.Problem || strings.Contains(f.Code, "voter")
	})
}

func hasFinding(t *testing.T, c *companions.Cluster, code string, n *companions.Node, text string) bool {
	t.Helper()
	return slices.ContainsFunc(problemsOf(t, c), func(f doctor.Finding) bool {
		return f.Code == code && f.Node == n.Name && strings.Contains(f.What, text)
	})
}

// awaitFinding returns when the doctor finds a problem of the node whose description contains the text.
func awaitFinding(t *testing.T, c *companions.Cluster, code string, n *companions.Node, text string) {
	t.Helper()
	harness.Await(t, fmt.Sprintf("the doctor to find %s on %s with %q", code, n.Name, text), func() bool { return hasFinding(t, c, code, n, text) })
}

func awaitNoProblem(t *testing.T, c *companions.Cluster) {
	t.Helper()
	var last []doctor.Finding
	harness.Await(t, "the doctor to find no problem", func() bool {
		if now := problemsOf(t, c); !slices.Equal(now, last) {
			last = now
			t.Logf("the doctor finds %+v", now)
		}
		return len(last) == 0
	})
}

// refusesSwitchover checks that a switchover is refused for a reason that contains the text.
func refusesSwitchover(t *testing.T, c *companions.Cluster, to, text string) {
	t.Helper()
	harness.Await(t, "a switchover to be refused for "+text, func() bool { // a busy machine may give another reason first
		_, err := operator(t, c.Nodes...).Switchover(pgtest.Context(t), to)
		if err == nil {
			t.Fatalf("the switchover to %q was done, want it refused for %q", to, text)
		}
		t.Log("refused:", err)
		return strings.Contains(err.Error(), text)
	})
}

// replicaNodes returns all nodes except the primary.
func replicaNodes(c *companions.Cluster, primary *companions.Node) []*companions.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *companions.Node) bool { return n == primary || n.Dir == "" })
}

// editHBA replaces the pg_hba.conf of a node, without a reload. It returns a function that restores the file.
func editHBA(t *testing.T, n *companions.Node, edit func(string) string) (restore func()) {
	t.Helper()
	path := filepath.Join(n.Dir, "pg_hba.conf")
	rules := must.ReadFile(t, path)
	pgtest.OK(t, pgctl.WriteFile(path, edit(string(rules))))
	return func() { pgtest.OK(t, pgctl.WriteFile(path, string(rules))) }
}

func TestTheDoctorFindsWrongAndDifferentConfigurations(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	primary := primaryOf(t, c)
	replica := replicaNodes(c, primary)[0]
	awaitNoProblem(t, c)

	restore := editHBA(t, replica, func(rules string) string { return rules + "host all all 10.0.0.0/99 md5\n" })
	refusesSwitchover(t, c, replica.Name, "10.0.0.0/99")
	awaitFinding(t, c, "config_file", replica, "pg_hba.conf line")
	restore()

	restore = editHBA(t, primary, func(rules string) string { return "host all mallory all reject\n" + rules })
	awaitFinding(t, c, "hba_differs", replica, primary.Name)
	restore()

	execOn(t, replica, "ALTER SYSTEM SET shared_preload_libraries = absent, plpgsql")
	refusesSwitchover(t, c, "", "absent does not exist")
	execOn(t, replica, "ALTER SYSTEM RESET shared_preload_libraries")

	execOn(t, primary, "ALTER SYSTEM SET default_transaction_read_only = on", "SELECT pg_reload_conf()")
	harness.Await(t, "a read-only primary to be reported or corrected", func() bool {
		auto := must.ReadFile(t, filepath.Join(primary.Dir, "postgresql.auto.conf"))
		return !strings.Contains(string(auto), "read_only") || hasFinding(t, c, "read_only", primary, "postgresql.auto.conf")
	})
	execOn(t, primary, "ALTER SYSTEM RESET default_transaction_read_only", "SELECT pg_reload_conf()")
	awaitNoProblem(t, c)

	execOn(t, replica, "ALTER SYSTEM SET max_connections = 123")
	pgtest.OK(t, replica.StopPostgres(pgtest.Context(t), pgctl.Fast))
	awaitFinding(t, c, "limits_differ", replica, "max_connections is 123")
}

func TestTheDoctorFindsLoginsThatNoLongerWork(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	primary := primaryOf(t, c)
	replica := replicaNodes(c, primary)[0]
	conn := connectTo(t, primary)
	defer conn.Close(context.Background())
	restore := editHBA(t, primary, func(rules string) string { return "host postgres all all reject\n" + rules })
	harness.PgxExec(t, pgtest.Context(t), conn, "SELECT pg_reload_conf()")
	execOn(t, replica, "SELECT pg_reload_conf()") // the replica then tests its logins at once
	awaitFinding(t, c, "login_refused", replica, "pg_hba.conf rejects")
	restore()
	if primary.TLS() != nil {
		return // nodes log in with certificates
	}
	for n, admin := range map[*companions.Node]*pgx.Conn{replica: connectTo(t, replica), primary: conn} {
		editHBA(t, n, func(rules string) string { return strings.ReplaceAll(rules, " trust", " scram-sha-256") })
		harness.PgxExec(t, pgtest.Context(t), admin, "SELECT pg_reload_conf()")
		t.Cleanup(func() { admin.Close(context.Background()) })
	}
	awaitNoProblem(t, c)
	harness.PgxExec(t, pgtest.Context(t), conn, "ALTER ROLE postgres PASSWORD 'changed'")
	awaitFinding(t, c, "wrong_password", primary, "postgres")
	awaitFinding(t, c, "wrong_password", replica, "postgres")
	refusesSwitchover(t, c, replica.Name, "password")
}

func TestTheCauseOfAnEndOfPostgreSQLIsNamed(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	primary := primaryOf(t, c)
	replica := replicaNodes(c, primary)[0]
	dir := filepath.Join(primary.Dir+".run", "space") // beside the sockets, where the server may write
	execOn(t, primary, fmt.Sprintf("COPY (SELECT) TO PROGRAM 'mkdir %s; cat >/dev/null'", dir))
	execOn(t, replica, "SELECT pg_wal_replay_pause()")
	awaitFinding(t, c, "replay_paused", replica, "")
	execOn(t, primary, fmt.Sprintf("CREATE TABLESPACE away LOCATION '%s'", dir))
	pgtest.OK(t, os.Rename(dir, dir+".moved"))
	awaitFinding(t, c, "disk_missing", primary, dir)
	conn := connectTo(t, replica)
	defer conn.Close(context.Background())
	conn.Exec(pgtest.Context(t), "SELECT pg_wal_replay_resume()") // the server may end before it answers
	awaitFinding(t, c, "postgres_ended", replica, fmt.Sprintf("directory %q does not exist", dir))
	awaitBulletin(t, c, "the reason names the directory", func(b *topology.Bulletin) bool {
		reason := reportedIn(b, replica).Reason
		if strings.Contains(reason, "\n") {
			t.Fatalf("the reason has several lines: %q", reason)
		}
		return strings.Contains(reason, dir)
	})
}

func reportedIn(b *topology.Bulletin, n *companions.Node) topology.Reported {
	if at := slices.IndexFunc(b.Nodes, func(r topology.Reported) bool { return r.Name == n.Name }); at >= 0 {
		return b.Nodes[at]
	}
	return topology.Reported{}
}

// Both replicas run a query that blocks their replay. One must be promoted, and commits then need the other.
func TestAReplicaWithALongQueryIsPromoted(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--replication_mode=semisync"}})
	old := primaryOf(t, c)
	execOn(t, old, "CREATE TABLE held AS SELECT 1 AS n")
	for _, n := range replicaNodes(c, old) {
		execOn(t, n, "ALTER SYSTEM SET max_standby_streaming_delay = -1", "ALTER SYSTEM SET max_standby_archive_delay = -1", "SELECT pg_reload_conf()")
		conn := connectTo(t, n)
		defer conn.Close(context.Background())
		harness.Await(t, n.Name+" to have the table", func() bool {
			_, err := conn.Exec(pgtest.Context(t), "TABLE held")
			return err == nil
		})
		harness.PgxExec(t, pgtest.Context(t), conn, "BEGIN; TABLE held")
	}
	execOn(t, old, "ALTER TABLE held ADD added int")
	pgtest.OK(t, old.Kill())
	next := c.Node(awaitBulletin(t, c, "a replica is promoted", companions.NewPrimary(old.Name)).Primary)
	execOn(t, next, "INSERT INTO held (added) VALUES (2)")
}

func TestADelayedReplicaIsShownAsSuch(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--replication_mode=semisync"}})
	old := primaryOf(t, c)
	next, delayed := replicaNodes(c, old)[0], replicaNodes(c, old)[1]
	execOn(t, delayed, "ALTER SYSTEM SET recovery_min_apply_delay = '1h'", "SELECT pg_reload_conf()")
	refusesSwitchover(t, c, delayed.Name, "recovery_min_apply_delay")
	execOn(t, old, "CREATE TABLE late ()")
	harness.Await(t, "a switchover", func() bool {
		_, err := operator(t, c.Nodes...).Switchover(pgtest.Context(t), "")
		return err == nil
	})
	if now := primaryOf(t, c); now != next {
		t.Fatalf("the primary is %s, want %s, which has no delay", now.Name, next.Name)
	}
	awaitReceived(t, c, next, delayed)
	awaitHealthRoute(t, delayed, "/replica", http.StatusServiceUnavailable, "delayed by 1h")
	awaitBulletin(t, c, "the lag is known", func(b *topology.Bulletin) bool { return reportedIn(b, delayed).Lag > time.Second })

	awaitHealthRoute(t, next, "/primary", http.StatusOK, "")
	pgtest.OK(t, old.Kill())
	awaitHealthRoute(t, next, "/primary", http.StatusServiceUnavailable, "commits wait")
	awaitFinding(t, c, "commits_wait", next, "too few")
	execOn(t, delayed, "ALTER SYSTEM RESET recovery_min_apply_delay", "SELECT pg_reload_conf()")
	awaitHealthRoute(t, next, "/primary", http.StatusOK, "")
	awaitHealthRoute(t, delayed, "/replica", http.StatusOK, "")
}
