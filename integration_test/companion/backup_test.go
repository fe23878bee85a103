package companion_test

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/wal"
)

// A backupSite is a repository of pgBackRest with the machines that use it. Each machine has its own
// configuration of pgBackRest, made from the manual, and names only its own server there.
type backupSite struct {
	t    *testing.T
	dir  string
	path string // $PATH of all programs
	conf string // pgbackrest.conf of the manual
}

// examplesOf returns a reader for the examples of a page of the manual.
func examplesOf(t *testing.T, file string) *operatorOfDocs {
	t.Helper()
	return &operatorOfDocs{t: t, page: string(must.ReadFile(t, "../../docs/"+file))}
}

func newBackupSite(t *testing.T, conf string) *backupSite {
	t.Helper()
	programs := fetched.Programs(t, "get-pgbackrest")
	s := &backupSite{t: t, dir: harness.TempDirOfServers(t), conf: conf}
	s.path = strings.Join([]string{programs, s.dir, filepath.Dir(harness.Helios(t)), harness.PostgresPrograms(t).Dir, os.Getenv("PATH")}, ":")
	return s
}

// on returns a text of the manual for the machine of a node.
func (s *backupSite) on(n *companions.Node, text string) string {
	_, port, _ := net.SplitHostPort(n.Postgres)
	return strings.NewReplacer("/var/lib/postgresql/n1", n.Dir, "5432", port, "/mnt/backup", filepath.Join(s.dir, "repo"),
		"/var/log/pgbackrest", filepath.Dir(n.Dir), "/tmp/pgbackrest", n.Dir+".locks").Replace(text)
}

func (s *backupSite) environment(n *companions.Node) []string {
	return []string{"PATH=" + s.path, "PGBACKREST_CONFIG=" + n.Dir + ".pgbackrest", s.on(n, "PGPORT=5432"), "PGUSER=" + pgctl.Superuser}
}

// install configures pgBackRest on the machine of a node.
func (s *backupSite) install(n *companions.Node) error {
	n.Wrap(func(cmd *exec.Cmd) { cmd.Env = append(cmd.Environ(), s.environment(n)...) })
	return pgctl.WriteFile(n.Dir+".pgbackrest", s.on(n, s.conf))
}

// run runs commands of the manual on the machine of a node, and returns their output.
func (s *backupSite) run(n *companions.Node, commands string) string {
	s.t.Helper()
	cmd, err := pgctl.Command(pgtest.Context(s.t), s.dir, "sh", "-ec", s.on(n, commands))
	pgtest.OK(s.t, err)
	cmd.Env = append(cmd.Environ(), s.environment(n)...)
	return harness.OutputOf(s.t, cmd)
}

// order runs commands of the manual as an operator.
func (s *backupSite) order(c *companions.Cluster, commands string) {
	s.t.Helper()
	s.t.Log(s.run(c.Nodes[0], "export HELIOS_COMPANION="+strings.Join(companionAddrs(c.Nodes), ",")+"\n"+commands))
}

// restore starts a new cluster whose first node has run a command.
func (s *backupSite) restore(nodes int, command string) *companions.Cluster {
	s.t.Helper()
	return startCompanions(s.t, companions.Options{Nodes: nodes, Peers: true, Flags: []string{"--lease=4s"}, Place: func(n *companions.Node) error {
		err := s.install(n)
		if n.Name == fmt.Sprint("n", nodes) { // without data, n1 would create the cluster
			s.run(n, command)
		}
		return err
	}})
}

// restartLogging starts the companion of a node again with other flags, and returns its output.
func restartLogging(t *testing.T, n *companions.Node, env []string, flags ...string) *harness.LogText {
	t.Helper()
	log := &harness.LogText{}
	if n.Running() {
		pgtest.OK(t, n.StopCompanion())
	}
	n.Flags = flags
	n.Wrap(func(cmd *exec.Cmd) {
		cmd.Env, cmd.Stderr = append(cmd.Environ(), env...), io.MultiWriter(cmd.Stderr, log)
	})
	pgtest.OK(t, n.Start())
	return log
}

// cloneCommandOf returns the next clone_command of a page as a flag.
func cloneCommandOf(page *operatorOfDocs) string {
	return "--clone_command=" + strings.Split(page.example("ini"), "'")[1]
}

const systemIDSQL = "SELECT system_identifier::text FROM pg_control_system()"

// The manual's pages about backups work with the real pgBackRest, also across a failover at which the old
// primary has WAL that is not archived.
func TestDocsBackup(t *testing.T) {
	tier.Nightly(t)
	if secure, _ := pgtest.TLSWanted(); secure {
		t.Skip("the operator of this test has no certificate")
	}
	page := examplesOf(t, "cluster/backup.md")
	s := newBackupSite(t, page.example("ini"))
	flags := []string{"--lease=4s", "--allow_parameters=" + strings.Split(page.example("ini"), "'")[1]}
	c := &archivingCluster{t: t, Cluster: startCompanions(t, companions.Options{Nodes: 3, Flags: flags, Place: s.install})}
	s.run(primaryOf(t, c.Cluster), page.example("sh"))
	s.order(c.Cluster, page.example("sh"))
	c.awaitHealthy()
	first := primaryOf(t, c.Cluster)
	s.run(first, page.example("sh"))
	execOn(t, first, "CREATE TABLE t (i int)")
	job := page.example("sh")
	for _, n := range c.Nodes {
		s.run(n, job)
	}
	full := strings.TrimSpace(s.run(first, "readlink /mnt/backup/backup/main/latest"))

	second := crashWithBacklog(c, s, first)
	backlogRows, backlogEnd := c.rows, valueOn(t, second, "SELECT clock_timestamp()::text")
	c.fillSegment(second)
	s.run(second, job)
	if info := s.run(second, "pgbackrest info"); strings.Count(info, "full backup") != 1 || strings.Count(info, "incr backup") != 1 {
		t.Errorf("want a full and an incremental backup:\n%s", info)
	}
	last := c.fillSegment(second)
	if a := c.awaitArchive("the archive is complete", func(a *wal.Archive) bool { return isPast(a, last) && a.Problem == "" }); a.Dir != "" {
		t.Errorf("the archive is reported as %+v, want nothing missing or unverified", a)
	}

	// The old primary has lost its disk, and returns from the backup.
	pgtest.OK(t, first.EmptyDisk())
	log := restartLogging(t, first, s.environment(first), cloneCommandOf(examplesOf(t, "cluster/clones.md")), "--clone_command_only", "--join="+second.Companion)
	c.awaitHealthy()
	c.awaitReplay(second, first)
	if rows := valueOn(t, first, "SELECT count(*)::text FROM t"); rows != fmt.Sprint(c.rows) || !strings.Contains(log.String(), "clone_command has made the copy") {
		t.Errorf("%s has %s rows, want %d from the backup", first.Name, rows, c.rows)
	}

	page = examplesOf(t, "cluster/restore.md")
	toEnd, toTime := strings.TrimSpace(page.example("sh")), page.example("sh")
	source := valueOn(t, second, systemIDSQL)
	onEach(t, c.Nodes, (*companions.Node).Kill) // this saves processor time
	const listArchive = "find /mnt/backup/archive -type f | sort"
	archive := s.run(first, listArchive)
	for name, tt := range map[string]struct {
		command     string
		nodes, rows int
	}{
		"to the end":         {toEnd + " --set=" + full, 1, c.rows},
		"to a point in time": {strings.Replace(toTime, "2026-03-01 14:29:00+00", backlogEnd, 1), 2, backlogRows},
	} {
		t.Run(name, func(t *testing.T) {
			site := *s
			site.t = t
			restored := &archivingCluster{t: t, Cluster: site.restore(tt.nodes, tt.command)}
			for _, n := range restored.Nodes {
				if rows := valueOn(t, n, "SELECT count(*)::text FROM t"); rows != fmt.Sprint(tt.rows) {
					t.Errorf("%s has %s rows, want %d", n.Name, rows, tt.rows)
				}
				wantOwnIdentity(t, n, source)
			}
			restored.fillSegment(primaryOf(t, restored.Cluster))
			harness.Await(t, "the doctor to miss the archive", func() bool {
				return strings.Contains(fmt.Sprint(problemsOf(t, restored.Cluster)), "archives no WAL")
			})
		})
	}
	if now := s.run(first, listArchive); now != archive {
		t.Errorf("the restored clusters have changed the archive from\n%s\nto\n%s", archive, now)
	}
}

// crashWithBacklog kills the primary while it has finished segments that it could not archive. It returns
// the new primary.
func crashWithBacklog(c *archivingCluster, s *backupSite, primary *companions.Node) *companions.Node {
	c.t.Helper()
	archived := c.fillSegment(primary)
	c.awaitArchive(archived+" is archived", func(a *wal.Archive) bool { return isPast(a, archived) })
	s.run(primary, "chmod -R a-w /mnt/backup/archive")
	for range 3 {
		c.fillSegment(primary)
	}
	c.awaitArchive("the failure is reported", func(a *wal.Archive) bool { return a.Waiting >= 3 })
	for _, n := range othersThan(c.Cluster, primary) {
		c.awaitReplay(primary, n)
	}
	pgtest.OK(c.t, primary.Kill())
	s.run(primary, "chmod -R u+w /mnt/backup/archive")
	return c.Node(awaitBulletin(c.t, c.Cluster, "the primary is replaced", companions.NewPrimary(primary.Name)).Primary)
}

// wantOwnIdentity fails the test if a node of a restored cluster has anything of its source.
func wantOwnIdentity(t *testing.T, n *companions.Node, source string) {
	t.Helper()
	if valueOn(t, n, systemIDSQL) == source {
		t.Errorf("%s has the system identifier of the source", n.Name)
	}
	for name, want := range map[string]string{
		"unix_socket_directories": n.Dir + ".run", "archive_mode": "off", "restore_command": "", "recovery_target_time": "",
	} {
		if got := valueOn(t, n, "SHOW "+name); got != want {
			t.Errorf("%s has %s = %q, want %q", n.Name, name, got, want)
		}
	}
}

// The backup of a replica in a cluster without certificates starts a cluster with certificates, also if its node
// starts long after a majority. A backup with a recovery target never joins its source.
func TestABackupOfAReplicaStartsAnotherCluster(t *testing.T) {
	tier.Nightly(t)
	source := startCompanions(t, companions.Options{Nodes: 2, Flags: []string{"--lease=4s"}})
	primary, replica := primaryOf(t, source), standbyOf(t, source)
	pgtest.OK(t, setParameters(t, operator(t, source.Nodes...), "work_mem=7MB"))
	awaitParameter(t, "work_mem", "7MB", replica)
	execOn(t, primary, "CREATE TABLE kept AS SELECT 1 AS n")
	const keptSQL = "SELECT count(*)::text FROM kept"
	harness.Await(t, "the replica to have the table", func() bool { return valueOn(t, replica, keptSQL) == "1" })
	c := startCompanions(t, overTLS(t, companions.Options{Nodes: 2, Witness: true, Peers: true, Flags: []string{"--lease=4s"}, Place: func(n *companions.Node) error {
		if n.Name == "n2" || n.Name == "n4" {
			baseBackup(t, replica, n.Dir)
		}
		if n.Name == "n2" {
			n.Wrap(func(cmd *exec.Cmd) {
				cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", `sleep 8; exec "$0" "$@"`}, cmd.Args...)
			})
		}
		return nil
	}}))
	const passwordSQL = "SELECT rolpassword FROM pg_authid WHERE rolname = current_user"
	for _, n := range c.Nodes[:2] {
		if rows := valueOn(t, n, keptSQL); rows != "1" {
			t.Errorf("%s has %s rows of the backup, want 1", n.Name, rows)
		}
		wantOwnIdentity(t, n, valueOn(t, primary, systemIDSQL))
		if key := valueOn(t, n, "SHOW ssl_key_file"); key != filepath.Join(certificateDir(t, n), "node.key") {
			t.Errorf("%s uses the key %s", n.Name, key)
		}
		if valueOn(t, n, passwordSQL) == valueOn(t, primary, passwordSQL) || valueOn(t, n, "SHOW work_mem") != "4MB" {
			t.Errorf("%s has the password or the parameters of the source", n.Name)
		}
	}

	_, err := c.Add("n4", false) // its backup is of another cluster
	pgtest.OK(t, err)
	harness.Await(t, "the doctor to spare the backup", func() bool {
		found := fmt.Sprint(problemsOf(t, c))
		return strings.Contains(found, "may be the only copy") && !strings.Contains(found, "reinit")
	})

	cfg := config.Default()
	cfg.Name, cfg.PGData, cfg.Join = "n3", filepath.Join(harness.TempDirOfServers(t), "n3"), []string{primary.Companion}
	cfg.State, cfg.Postgres = cfg.PGData+".helios", "127.0.0.1:1"
	baseBackup(t, replica, cfg.PGData)
	pgtest.OK(t, pgctl.WriteFile(filepath.Join(cfg.PGData, "recovery.signal"), ""))
	pgtest.OK(t, pgctl.WriteFile(filepath.Join(cfg.PGData, "postgresql.auto.conf"), "recovery_target_name = 'before'\n"))
	for _, joins := range []bool{true, false} {
		p, err := server.Check(pgtest.Context(t), cfg, slog.New(slog.DiscardHandler))
		if err != nil || len(p.Problems) == 0 || p.Problems[0].Fatal != joins || !strings.Contains(p.Problems[0].What, "up to recovery_target_name = 'before'") {
			t.Errorf("Check with join = %v: %+v, %v", cfg.Join, p, err)
		}
		cfg.Join = nil
	}
	n3, err := source.Add("n3", false, "--pgdata="+cfg.PGData)
	pgtest.OK(t, err)
	harness.Await(t, "the companion to end", func() bool { return !n3.Running() })
	log := restartLogging(t, n3, nil, n3.Flags...)
	harness.Await(t, "the companion to end again", func() bool { return !n3.Running() })
	if !strings.Contains(log.String(), "would be a member of an existing cluster") {
		t.Error("the companion has not said why it refuses the backup")
	}
	if b := awaitBulletin(t, source, "there is a primary", companions.NewPrimary("")); len(b.Nodes) != 2 || !harness.FileExists(filepath.Join(cfg.PGData, "backup_label")) {
		t.Errorf("the source has %d members, or the backup was started", len(b.Nodes))
	}
}

// The backup lies one directory too deep. No peer may create an empty cluster before an operator has corrected that.
func TestAMisplacedBackupIsNotPassedOver(t *testing.T) {
	tier.CI(t)
	source := startCompanions(t, companions.Options{Nodes: 1})
	execOn(t, source.Nodes[0], "CREATE TABLE kept AS SELECT 1 AS n")
	var correcting sync.WaitGroup
	t.Cleanup(correcting.Wait)
	c := startCompanions(t, companions.Options{Nodes: 2, Peers: true, Flags: []string{"--lease=4s"}, Place: func(n *companions.Node) error {
		if n.Name != "n2" {
			return nil
		}
		pgtest.OK(t, pgctl.MakeDir(n.Dir))
		baseBackup(t, source.Nodes[0], filepath.Join(n.Dir, "main"))
		log := &harness.LogText{}
		n.Wrap(func(cmd *exec.Cmd) { cmd.Stderr = io.MultiWriter(cmd.Stderr, log) })
		correcting.Go(func() {
			err := harness.Poll(harness.Within(t, time.Minute), 100*time.Millisecond, func() error {
				if !strings.Contains(log.String(), "pgdata of n2 is not empty") {
					return errors.New("n2 has not logged that its data directory is not empty")
				}
				return nil
			})
			if err = errors.Join(err, n.StopCompanion(), os.Rename(n.Dir, n.Dir+".outer"), os.Rename(n.Dir+".outer/main", n.Dir), n.Start()); err != nil {
				t.Error(err)
			}
		})
		return nil
	}})
	if rows := valueOn(t, primaryOf(t, c), "SELECT count(*)::text FROM kept"); rows != "1" {
		t.Errorf("the primary has %s rows of the backup, want 1", rows)
	}
}
