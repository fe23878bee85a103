package companion_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server"
	"github.com/heliosdb/helios/server/config"
)

// A handMadeServer was made without helios, with Debian's layout: its configuration is in a
// directory of its own.
type handMadeServer struct {
	t    testing.TB
	node *companions.Node
	etc  string
}

// handMadeSlots is more than the 32 slots that a companion configures.
const handMadeSlots = 35

func (s *handMadeServer) run(program string, args ...string) {
	s.t.Helper()
	harness.RunAsServer(s.t, filepath.Dir(s.node.Dir), "", program, args...)
}

// configure moves the configuration out of the data directory.
func (s *handMadeServer) configure() {
	s.t.Helper()
	s.etc = s.node.Dir + ".etc"
	for _, dir := range []string{s.etc, filepath.Join(s.etc, "conf.d")} {
		pgtest.OK(s.t, pgctl.MakeDir(dir))
	}
	_, port, _ := strings.Cut(s.node.Postgres, ":")
	for name, text := range map[string]string{
		"postgresql.conf": fmt.Sprintf("data_directory = '%s'\nhba_file = '%s/pg_hba.conf'\nident_file = '%[2]s/pg_ident.conf'\nport = %s\n"+
			"unix_socket_directories = '%s'\nlisten_addresses = '127.0.0.1'\ninclude_dir 'conf.d'\n", s.node.Dir, s.etc, port, filepath.Dir(s.node.Dir)),
		"conf.d/app.conf": fmt.Sprintf("shared_preload_libraries = 'pg_stat_statements'\nwal_level = logical\nwork_mem = 9MB\n"+
			"max_replication_slots = %d\nmax_wal_senders = 40\nhot_standby_feedback on\n", handMadeSlots+5),
		"pg_ident.conf": "",
		"pg_hba.conf":   "local all all trust\nlocal replication all trust\nhost all all 127.0.0.1/32 scram-sha-256\nhost replication all 127.0.0.1/32 scram-sha-256\n",
	} {
		pgtest.OK(s.t, pgctl.WriteFile(filepath.Join(s.etc, name), text))
		if !strings.Contains(name, "/") {
			pgtest.OK(s.t, os.RemoveAll(filepath.Join(s.node.Dir, name)))
		}
	}
}

func (s *handMadeServer) start() {
	s.t.Helper()
	defer func() {
		if s.t.Failed() {
			text, err := os.ReadFile(s.node.Dir + ".hand.log")
			s.t.Logf("log of %s (%v):\n%s", s.node.Name, err, text)
		}
	}()
	s.run("pg_ctl", "start", "--wait", "--silent", "--pgdata", s.node.Dir, "--log", s.node.Dir+".hand.log", "--options", "-c config_file="+s.etc+"/postgresql.conf")
}

// makePrimary creates a primary with extensions and slots.
func (s *handMadeServer) makePrimary(password string) {
	s.t.Helper()
	file := s.node.Dir + ".password"
	pgtest.OK(s.t, pgctl.WriteFile(file, password))
	s.run("initdb", "--pgdata", s.node.Dir, "--username", "postgres", "--auth-host", "scram-sha-256", "--auth-local", "trust", "--pwfile", file, "--no-sync")
	pgtest.OK(s.t, os.Chmod(s.node.Dir, 0o700)) // the tests' initdb may copy a directory with other permissions
	s.configure()
	s.start()
	s.exec("CREATE EXTENSION pg_stat_statements", "CREATE TABLE t (i bigint PRIMARY KEY)",
		"ALTER SYSTEM SET wal_keep_size = '64MB'", "SELECT pg_reload_conf()",
		fmt.Sprintf("SELECT pg_create_physical_replication_slot('own_' || i) FROM generate_series(1, %d) i", handMadeSlots-1),
		"SELECT pg_create_logical_replication_slot('events', 'pgoutput')")
}

// makeReplica creates a replica with pg_basebackup.
func (s *handMadeServer) makeReplica(of *companions.Node) {
	s.t.Helper()
	host, port, _ := strings.Cut(of.Postgres, ":")
	s.run("pg_basebackup", "--pgdata", s.node.Dir, "--write-recovery-conf", "--checkpoint", "fast", "--no-sync", "--no-password",
		"--dbname", fmt.Sprintf("host=%s port=%s user=postgres passfile=%s", host, port, os.Getenv("PGPASSFILE")))
	s.configure()
	s.start()
}

func (s *handMadeServer) connect() *pgx.Conn {
	s.t.Helper()
	conn, err := pgx.Connect(pgtest.Context(s.t), "postgres://postgres@"+s.node.Postgres+"/postgres?sslmode=disable")
	pgtest.OK(s.t, err)
	return conn
}

// rows returns the number of rows in the table of the application.
func (s *handMadeServer) rows() (n int) {
	s.t.Helper()
	conn := s.connect()
	defer conn.Close(context.Background())
	pgtest.OK(s.t, conn.QueryRow(pgtest.Context(s.t), "SELECT count(*) FROM t").Scan(&n))
	return n
}

func (s *handMadeServer) exec(statements ...string) {
	s.t.Helper()
	conn := s.connect()
	defer conn.Close(context.Background())
	for _, sql := range statements {
		if _, err := conn.Exec(pgtest.Context(s.t), sql); err != nil {
			s.t.Fatalf("%s: %s: %v", s.node.Name, sql, err)
		}
	}
}

// show returns what an application sees of the server's configuration and content.
func (s *handMadeServer) show() map[string]string {
	s.t.Helper()
	conn := s.connect()
	defer conn.Close(context.Background())
	rows, err := conn.Query(pgtest.Context(s.t), `SELECT 'started', pg_postmaster_start_time()::text
		UNION ALL SELECT 'slots', count(*)::text FROM pg_replication_slots WHERE slot_name ~ '^(own_|events)'
		UNION ALL SELECT 'extension', count(*)::text FROM pg_stat_statements(false) WHERE false
		UNION ALL SELECT name, current_setting(name) FROM pg_settings WHERE name IN ('shared_preload_libraries', 'work_mem', 'wal_level',
			'max_replication_slots', 'max_wal_senders', 'hot_standby_feedback', 'config_file', 'hba_file', 'port')`)
	pgtest.OK(s.t, err)
	seen := map[string]string{}
	var name, value string
	_, err = pgx.ForEachRow(rows, []any{&name, &value}, func() error { seen[name] = value; return nil })
	pgtest.OK(s.t, err)
	return seen
}

// files returns the settings in each configuration file, without comments. It sorts the lines,
// because PostgreSQL may change their order in postgresql.auto.conf.
func (s *handMadeServer) files() map[string]string {
	s.t.Helper()
	found := map[string]string{}
	for _, pattern := range []string{s.etc + "/*", s.etc + "/conf.d/*", s.node.Dir + "/*.conf"} {
		names, err := filepath.Glob(pattern)
		pgtest.OK(s.t, err)
		for _, name := range names {
			text, err := os.ReadFile(name)
			if err != nil {
				continue // a directory
			}
			lines := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return strings.HasPrefix(line, "#") })
			if filepath.Base(name) == "postgresql.auto.conf" {
				slices.Sort(lines)
			}
			found[name] = strings.Join(lines, "\n")
		}
	}
	return found
}

// A steadyWriter writes rows one by one on one connection, and measures the longest time for a row.
type steadyWriter struct {
	stop    context.CancelFunc
	running sync.WaitGroup
	rows    int
	longest time.Duration
	err     error
}

func (s *handMadeServer) startWriter() *steadyWriter {
	s.t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	w := &steadyWriter{stop: stop}
	conn := s.connect()
	w.running.Go(func() {
		defer conn.Close(context.Background())
		pace := time.Tick(2 * time.Millisecond)
		for last := time.Now(); ctx.Err() == nil && w.err == nil; w.rows++ {
			<-pace
			_, w.err = conn.Exec(context.Background(), "INSERT INTO t VALUES ($1)", w.rows)
			w.longest = max(w.longest, time.Since(last))
			last = time.Now()
		}
	})
	s.t.Cleanup(stop)
	return w
}

// withdraw does the same as the command `helios leave`.
func (s *handMadeServer) withdraw() {
	s.t.Helper()
	fs := flag.NewFlagSet("leave", flag.ContinueOnError)
	loader := config.Register(fs)
	n := s.node
	pgtest.OK(s.t, fs.Parse([]string{"--name=" + n.Name, "--listen=" + n.Companion, "--state=" + n.State, "--pgdata=" + n.Dir, "--postgres=" + n.Postgres}))
	effective, err := loader.Load(nil)
	pgtest.OK(s.t, err)
	pgtest.OK(s.t, server.Withdraw(pgtest.Context(s.t), effective.Config, slog.New(slog.DiscardHandler)))
}

// A cluster made by hand is adopted while an application writes, and loses nothing. When it leaves
// the companions, it gets its previous configuration back.
func TestAHandMadeClusterIsAdoptedAndLeaves(t *testing.T) {
	tier.CI(t)
	withoutTLS(t)
	const password = "open-sesame"
	var primary, replica *handMadeServer
	var writer *steadyWriter
	var was, replicaWas, files, replicaFiles map[string]string
	c := startCompanions(t, companions.Options{Nodes: 3, Place: func(n *companions.Node) error {
		switch n.Name {
		case "n1":
			passwords := n.Dir + ".pgpass"
			pgtest.OK(t, pgctl.WriteFile(passwords, "*:*:*:postgres:"+password+"\n"))
			t.Setenv("PGPASSFILE", passwords)
			primary = &handMadeServer{t: t, node: n}
			primary.makePrimary(password)
			port, err := ports.Take()
			pgtest.OK(t, err)
			replica = &handMadeServer{t: t, node: &companions.Node{Name: "n2", Dir: filepath.Join(filepath.Dir(n.Dir), "n2"), Postgres: fmt.Sprintf("127.0.0.1:%d", port)}}
			replica.makeReplica(n)
			was, replicaWas, files, replicaFiles = primary.show(), replica.show(), primary.files(), replica.files()
			writer = primary.startWriter()
		case "n2":
			n.Postgres, replica.node = replica.node.Postgres, n
		}
		return nil
	}})
	rows := primary.rows()
	harness.Await(t, "writes after the adoption", func() bool { return primary.rows() > rows+20 })
	writer.stop()
	writer.running.Wait()
	t.Logf("FIGURES longest time without a write during the adoption: %v, %d rows", writer.longest, writer.rows)
	pgtest.OK(t, writer.err)
	if now := primary.show(); !maps.Equal(now, was) {
		t.Errorf("the primary has changed: %v, was %v", now, was)
	}
	if now := replica.show(); !maps.Equal(now, replicaWas) {
		t.Errorf("the replica has changed: %v, was %v", now, replicaWas)
	}
	clone := (&handMadeServer{t: t, node: c.Node("n3")}).show()
	for _, name := range []string{"shared_preload_libraries", "work_mem", "wal_level", "max_replication_slots", "max_wal_senders", "extension"} {
		if clone[name] != was[name] {
			t.Errorf("%s of the clone = %s, want %s", name, clone[name], was[name])
		}
	}

	for _, name := range []string{"n3", "n2"} {
		asked := operator(t, c.Node("n1"))
		harness.Await(t, "the removal of "+name, func() bool { // the order may fail while the leadership is moving
			if _, err := asked.Remove(pgtest.Context(t), name); err != nil {
				t.Log(err)
			}
			o, err := asked.Cluster(pgtest.Context(t))
			return err == nil && !slices.ContainsFunc(o.Members, func(m failover.Member) bool { return m.Name == name })
		})
	}
	onEach(t, c.Nodes, (*companions.Node).StopCompanion)
	primary.withdraw()
	replica.withdraw()
	if now := primary.files(); !maps.Equal(now, files) {
		t.Errorf("the configuration of the primary is\n%v\nwant\n%v", now, files)
	}
	if now := replica.files(); !maps.Equal(now, replicaFiles) {
		t.Errorf("the configuration of the replica is\n%v\nwant\n%v", now, replicaFiles)
	}
	primary.exec("INSERT INTO t VALUES (-1)") // this commit must not wait for a companion
	harness.Await(t, "the replica to follow the primary without companions", func() bool { return replica.rows() == primary.rows() })
}

// A closed port may be a firewall, behind which the others elect a second primary.
func TestAPrimaryLeavesOnlyIfTheOthersHaveAnnouncedTheirStop(t *testing.T) {
	tier.Nightly(t)
	for name, tt := range map[string]struct {
		end     func(*companions.Node) error
		refused bool
	}{
		"stopped": {(*companions.Node).StopCompanion, false},
		"killed":  {(*companions.Node).KillCompanion, true},
	} {
		t.Run(name, func(t *testing.T) {
			c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, Flags: []string{"--lease=4s"}})
			n := primaryOf(t, c)
			_, err := operator(t, c.Nodes...).Pause(pgtest.Context(t))
			pgtest.OK(t, err)
			for _, other := range othersThan(c, n) {
				pgtest.OK(t, tt.end(other))
			}
			pgtest.OK(t, n.StopCompanion())
			o := newOnlooker(t, n)
			leave := leaveCommand(n)
			if _, code := o.helios(leave...); (code != 0) != tt.refused {
				t.Fatalf("helios leave exits with %d, want a refusal: %v", code, tt.refused)
			}
			if _, code := o.helios(append(leave, "--force")...); code != 0 {
				t.Errorf("helios leave --force exits with %d", code)
			}
		})
	}
}

// The others have announced their stop, but have run again, and have replaced the primary.
func TestAReplacedPrimaryDoesNotLeave(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	n := c.Nodes[0]
	others := othersThan(c, n)
	onEach(t, append(others, n), (*companions.Node).StopCompanion)
	onEach(t, others, (*companions.Node).Start)
	if awaitElection(t, c).Primary == "" {
		forceFailover(t, c, n, others[0])
	}
	onEach(t, others, (*companions.Node).StopCompanion)
	for _, force := range []string{"--force=false", "--force"} {
		if _, code := newOnlooker(t, n).helios(append(leaveCommand(n), force)...); code == 0 {
			t.Fatalf("helios leave %s has made a second primary", force)
		}
	}
}

func leaveCommand(n *companions.Node) []string {
	return []string{"leave", "--name=" + n.Name, "--listen=" + n.Companion, "--state=" + n.State, "--pgdata=" + n.Dir, "--postgres=" + n.Postgres}
}
