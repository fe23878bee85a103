package companion_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/wal"
)

// A lifeFeature is something that an operator switches on. Each of its functions may be nil.
type lifeFeature struct {
	name       string
	configure  func(*life) // adds to the options and parameters of the cluster, before its start
	start      func(*life) // starts its clients, when the cluster runs
	beforeStep func(*life)
	finish     func(*life) // checks what is too costly after each step
}

var lifeFeatures = []lifeFeature{
	{name: "semisync with writers", configure: withClusterFlags(semisyncFlag), start: (*life).startWriters, finish: (*life).auditWriters},
	{name: "hot_standby_feedback", configure: withParameters("hot_standby_feedback=on")},
	{name: "no spare WAL", configure: withParameters("wal_keep_size=0")},
	{name: "the port for consumers", configure: (*life).configurePort},
	{name: "logical slots", configure: withParameters("wal_level=logical"), start: (*life).startConsumers, beforeStep: (*life).stopOneConsumer},
	{name: "an archive", configure: (*life).configureArchive, start: (*life).backUp, finish: func(l *life) { l.archive.restoreAll() }},
	{name: "a tracker and a listener", start: (*life).startReaders},
	{name: "read leases", start: (*life).startLeasedReader},
	{name: "TLS", configure: func(l *life) { l.options = overTLS(l.t, l.options) }},
}

func withClusterFlags(flags ...string) func(*life) {
	return func(l *life) { l.options.Flags = append(l.options.Flags, flags...) }
}

func withParameters(pairs ...string) func(*life) {
	return func(l *life) { l.parameters = append(l.parameters, pairs...) }
}

// withNodeFlags gives each node flags of its own, also a node that joins later.
func (l *life) withNodeFlags(flags func(*companions.Node) []string) {
	earlier := l.options.Place
	l.options.Place = func(n *companions.Node) error {
		n.Flags = append(n.Flags, flags(n)...)
		if earlier == nil {
			return nil
		}
		return earlier(n)
	}
}

// lifePause is the time between two rows for the consumers. Several lives run at the same time, and their clients also write while a
// step waits. With three times the rows, one life needs more than a core.
const lifePause = 25 * time.Millisecond

// startWriters starts the application, of which no write may fail. A probe includes its login, which can take more than
// the default of probe_timeout on a busy machine.
func (l *life) startWriters() {
	l.writers = startPacedWriters(l.t, l.Cluster, 1, 2*lifePause, "probe_timeout=5s", "failover_wait=25s")
}

// auditWriters checks that all nodes have each acknowledged write, and that no write has failed.
func (l *life) auditWriters() {
	k, primary := l.writers, l.primary()
	k.stopWriters()
	verdict := k.ledger.Judge(k.idsOn(primary))
	l.t.Log("FIGURES", verdict)
	pgtest.OK(l.t, verdict.Err(0))
	k.awaitSame(primary)
	for text, n := range k.errors() {
		l.t.Errorf("%d writes of the application failed: %s", n, text)
	}
}

func (l *life) configurePort() {
	l.portOf = map[string]int{}
	l.withNodeFlags(func(n *companions.Node) []string {
		if l.portOf[n.Companion] == 0 {
			l.portOf[n.Companion] = harness.FreePort(l.t)
		}
		return []string{fmt.Sprint("--logical_listen=127.0.0.1:", l.portOf[n.Companion])}
	})
}

// startConsumers starts a subscriber and pg_recvlogical. The rules of a new cluster with TLS admit them.
func (l *life) startConsumers() {
	execOn(l.t, l.primary(), "SET password_encryption = 'scram-sha-256'; CREATE USER consumer REPLICATION PASSWORD 'secret'",
		"CREATE TABLE events (id int PRIMARY KEY)", "GRANT SELECT ON events TO consumer", "CREATE PUBLICATION events FOR TABLE events")
	var hosts, ports []string
	for _, n := range l.Nodes {
		hosts, ports = append(hosts, "127.0.0.1"), append(ports, fmt.Sprint(l.portOf[n.Companion]))
	}
	conninfo := fmt.Sprintf("host=%s port=%s user=consumer password=secret dbname=postgres sslmode=require", strings.Join(hosts, ","), strings.Join(ports, ","))
	l.consumers = startPacedConsumers(&slotCluster{Cluster: l.Cluster, t: l.t, conninfo: conninfo}, lifePause)
	l.awaitCopies()
}

// stopOneConsumer stops pg_recvlogical. The subscriber continues.
func (l *life) stopOneConsumer() {
	l.consumers.stopFile()
	execOn(l.t, l.primary(), "ALTER TABLE events ADD note text; ALTER TABLE events DROP note", "VACUUM pg_attribute") // the slot needs the old rows
}

func (l *life) configureArchive() {
	l.archive = &archivingCluster{t: l.t, dir: harness.TempDirOfServers(l.t)}
	pgtest.OK(l.t, pgctl.MakeDir(l.archive.archived("")))
	file := l.archive.archived("%f")
	withClusterFlags("--allow_parameters=archive_mode,archive_command,restore_command")(l)
	withParameters("archive_mode=on", "restore_command=cp "+file+" %p",
		fmt.Sprintf("archive_command=test ! -f %[1]s && cp %%p %[1]s.part && mv %[1]s.part %[1]s", file))(l)
}

func (l *life) backUp() {
	l.archive.Cluster = l.Cluster
	execOn(l.t, l.primary(), "CREATE TABLE t (i int)")
	baseBackup(l.t, l.primary(), filepath.Join(l.archive.dir, "backup"), "-X", "none")
}

// lifeReaders make global reads, which keep the tracker at work, and listen for notifications.
type lifeReaders struct {
	db       *sql.DB
	notified atomic.Pointer[string] // the last payload
}

func (l *life) startReaders() {
	execOn(l.t, l.primary(), "CREATE TABLE tracked AS SELECT 0 AS n")
	r := &lifeReaders{db: harness.OpenDSN(l.t, l.DSN()+"&consistency=global")}
	l.readers = r
	repeat(l.t, 200*time.Millisecond, func(ctx context.Context) { r.db.QueryRowContext(ctx, "SELECT n FROM tracked").Scan(new(int)) })
	repeat(l.t, time.Second, func(ctx context.Context) {
		helios.Listen(ctx, r.db, "life", func(_ context.Context, n helios.Notification) error {
			r.notified.Store(&n.Payload)
			return nil
		})
	})
}

// startLeasedReader starts a program that holds leases during the steps. An earlier release gets the setting after its upgrade.
func (l *life) startLeasedReader() {
	l.leased = withCounter(l.t, l.Cluster).startReader(l.t, l.DSN())
	if l.released == "" {
		switchReadLeases(l.t, l.Cluster, true)
	}
}

// decodedBy returns how far the tracker of a node has read the WAL.
func (l *life) decodedBy(n *companions.Node) (wal.LSN, error) {
	request, err := http.NewRequestWithContext(pgtest.Context(l.t), http.MethodGet, "https://"+n.Companion+tracker.Path, nil)
	pgtest.OK(l.t, err)
	answer, err := (&http.Transport{TLSClientConfig: n.TLS(), DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return 0, err
	}
	defer answer.Body.Close()
	var first tracker.Update
	err = json.NewDecoder(answer.Body).Decode(&first)
	return first.Decoded, err
}
