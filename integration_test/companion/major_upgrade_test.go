package companion_test

import (
	"cmp"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
)

// newerPostgres returns the programs of the tests, and those of a newer major version.
func newerPostgres(t *testing.T) (older, newer pgctl.Binaries) {
	t.Helper()
	older = harness.PostgresPrograms(t)
	if older.Major() >= 19 {
		t.Skip("there is no newer version of PostgreSQL")
	}
	newer, err := pgctl.BinariesIn(fetched.Programs(t, "get-postgres", fmt.Sprint(max(17, older.Major()+1))))
	pgtest.OK(t, err)
	return older, newer
}

// An upgradeOperator runs the commands of docs/cluster/upgrade.md.
type upgradeOperator struct {
	*countedCluster

	program string
}

// start starts helios with the arguments in line and more. The result waits for its end, and returns its output.
func (o upgradeOperator) start(line string, more ...string) (wait func() (string, error)) {
	cmd := exec.CommandContext(o.t.Context(), o.program, strings.Fields(line)...)
	cmd.Args = append(cmd.Args, more...)
	cmd.Env = append(os.Environ(), "HELIOS_COMPANION="+strings.Join(companionAddrs(o.Nodes), ","))
	for _, flag := range o.Nodes[0].Flags {
		if dir, ok := strings.CutPrefix(flag, "--tls="); ok {
			cmd.Env = append(cmd.Env, "HELIOS_TLS="+dir)
		}
	}
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	pgtest.OK(o.t, cmd.Start())
	return func() (string, error) {
		err := cmd.Wait()
		o.t.Logf("$ helios %s\n%s", line, &out)
		return out.String(), err
	}
}

// expect runs helios, and checks whether it succeeds and what it prints.
func (o upgradeOperator) expect(line string, success bool, words ...string) string {
	o.t.Helper()
	out, err := o.start(line)()
	for _, word := range append(words, "") {
		if (err == nil) != success || !strings.Contains(out, word) {
			o.t.Fatalf("helios %s: %v; want success %v and %q", line, err, success, word)
		}
	}
	return out
}

// expectOnAll waits until a query has the wanted result on all nodes.
func (o upgradeOperator) expectOnAll(query string, want func(n *companions.Node) string) {
	o.t.Helper()
	awaitBulletin(o.t, o.Cluster, "all nodes serve", companions.Healthy(len(o.Nodes)))
	for _, n := range o.Nodes {
		conn := connectTo(o.t, n)
		harness.Await(o.t, fmt.Sprintf("%s on %s to return %s", query, n.Name, want(n)), func() bool {
			return harness.PgxValue[string](o.t, pgtest.Context(o.t), conn, query) == want(n)
		})
		pgtest.OK(o.t, conn.Close(o.t.Context()))
	}
}

// besideData returns the directories beside the data directories of all nodes that match a pattern.
func (o upgradeOperator) besideData(pattern string) []string {
	found, err := filepath.Glob(filepath.Join(filepath.Dir(o.Nodes[0].Dir), pattern))
	pgtest.OK(o.t, err)
	return found
}

// awaitConversion returns the new data directory of pg_upgrade when that has started a server there.
func (o upgradeOperator) awaitConversion() string {
	var found []string
	harness.Await(o.t, "pg_upgrade to start the new server", func() bool {
		found = o.besideData("*.upgrading-*/postmaster.opts")
		return len(found) > 0
	})
	return filepath.Dir(found[0])
}

// markAndCount writes a row through a running driver, and expects that its next reads see want rows.
func markAndCount(t *testing.T, db *sql.DB, want int) {
	t.Helper()
	harness.Await(t, "the driver to take a write", func() bool {
		_, err := db.ExecContext(pgtest.Context(t), "INSERT INTO marks VALUES ($1) ON CONFLICT DO NOTHING", want)
		return err == nil
	})
	for range 20 {
		var rows int
		if err := db.QueryRowContext(pgtest.Context(t), "SELECT count(*) FROM marks").Scan(&rows); err != nil || rows != want {
			t.Fatalf("the driver reads %d rows, %v; want %d", rows, err, want)
		}
	}
}

// Under load, pg_upgrade fails once and then succeeds. The cluster is rolled back after a failover, and
// upgraded again, while the companion that runs pg_upgrade is killed. One driver runs all the time.
func TestAMajorUpgradeHasAWayBack(t *testing.T) {
	tier.Nightly(t)
	older, newer := newerPostgres(t)
	program := harness.Helios(t)
	registry := harness.TempDirOfServers(t)
	t.Setenv("PG_CLUSTER_CONF_ROOT", registry)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--pg_bin=" + older.Dir + ":" + newer.Dir, "--replication_mode=semisync", "--lease=4s", "--allow_hba"}})
	o := upgradeOperator{&countedCluster{t: t, Cluster: c}, program}
	start := fmt.Sprint("upgrade start ", newer.Major())
	k := startLedgerWriters(t, c, 1)
	switchWhenPossible(t, c, k, standbyOf(t, c)) // the old version gets a higher timeline than the new one
	execOn(t, primaryOf(t, c), "CREATE TABLE marks (n int PRIMARY KEY)", "CREATE ROLE app LOGIN PASSWORD 'secret'")
	for _, n := range c.Nodes {
		execOn(t, n, "ALTER SYSTEM SET cluster_name = '"+n.Name+"'")
	}
	o.expect("parameters set work_mem=7MB", true)
	_, err := o.start("hba add", "host all app 10.1.0.0/16 scram-sha-256")()
	pgtest.OK(t, err)
	password := harness.Value[string](t, t.Context(), k.db, "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'")
	expectState := func(b pgctl.Binaries, marks int) {
		t.Helper()
		o.expectOnAll(`SELECT concat_ws(' ', current_setting('server_version_num'), current_setting('cluster_name'), current_setting('fsync'),
			current_setting('work_mem'), (SELECT address FROM pg_hba_file_rules WHERE user_name = '{app}'), (SELECT count(*) FROM marks), rolpassword)
			 FROM pg_authid WHERE rolname = 'app'`,
			func(n *companions.Node) string {
				return fmt.Sprintf("%d %s on 7MB 10.1.0.0 %d %s", b.Version, n.Name, marks, password)
			})
	}
	markAndCount(t, k.db, 1)

	o.expect("upgrade start 42 --dry-run", false, "the programs of PostgreSQL 42 were not found")
	failed := o.start(start)
	pgtest.OK(t, os.Remove(filepath.Join(o.awaitConversion(), "PG_VERSION")))
	if out, err := failed(); err == nil || !strings.Contains(out, "the upgrade was rolled back") {
		t.Fatalf("helios %s: %v; want a rollback after the failure of pg_upgrade", start, err)
	}
	markAndCount(t, k.db, 1)

	o.expect(start, true, "trial:", "is the primary")
	markAndCount(t, k.db, 2)
	k.await(20)
	k.stopWriters()
	verdict := k.ledger.Judge(k.idsOn(primaryOf(t, c)))
	verdict.Dual = nil // it compares timelines, which begin at 1 again
	pgtest.OK(t, verdict.Err(0))
	t.Log("FIGURES", verdict, "errors", k.errors())
	expectState(newer, 2)
	o.expect(start, true, "trial:") // nothing is left to do

	first := primaryOf(t, c)
	pgtest.OK(t, first.Kill())
	markAndCount(t, k.db, 3)
	o.expect("upgrade rollback", false, "loses all writes to PostgreSQL")
	rolledBack := o.start("upgrade rollback --accept_loss")
	harness.Await(t, "the rollback to begin", func() bool { return len(o.besideData("*.diverged-*")) > 0 })
	pgtest.OK(t, first.Start())
	_, err = rolledBack()
	pgtest.OK(t, err)
	markAndCount(t, k.db, 2)
	expectState(older, 2)

	upgraded := o.start(start)
	name, _, _ := strings.Cut(filepath.Base(o.awaitConversion()), ".")
	pgtest.OK(t, c.Node(name).KillCompanion())
	pgtest.OK(t, c.Node(name).Start())
	_, err = upgraded()
	pgtest.OK(t, err)
	markAndCount(t, k.db, 3)
	expectState(newer, 3)

	former := fmt.Sprintf("*.pg%d-*", older.Major())
	if kept := o.besideData(former); len(kept) != len(c.Nodes) {
		t.Errorf("the old data is in %q, want a directory for each node", kept)
	}
	registered := fmt.Sprintf("%s/%d/main", registry, older.Major()) // as by pg_createcluster
	pgtest.OK(t, errors.Join(os.MkdirAll(registered, 0o755), os.WriteFile(registered+"/postgresql.conf", []byte("data_directory = '"+first.Dir+"'\n"), 0o644)))
	dangerous := fmt.Sprintf("pg_dropcluster %d main", older.Major())
	awaitFinding(t, c, "old_registration", first, dangerous)
	o.expect("upgrade finish --dry-run", true, dangerous)
	o.expect("upgrade finish", true, "finished:", dangerous)
	harness.Await(t, "the old data to be deleted", func() bool { return len(o.besideData(former))+len(o.besideData("*.upgrading-*")) == 0 })
	o.expect("upgrade rollback --accept_loss", false, "is finished")
	o.expect("settings show", true, "semisync")
	var history api.History
	pgtest.OK(t, json.Unmarshal([]byte(o.expect("history --json", true, "the first primary", "rollback to PostgreSQL")), &history))
	for i, tr := range history.Transitions {
		if int(tr.Epoch) != i+1 {
			t.Fatalf("entry %d of the history is for epoch %d: %s", i+1, tr.Epoch, cmp.Or(tr.Aborted, tr.Reason))
		}
	}
}
