package companion_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/server/doctor"
)

// doctorCluster is a cluster that helios doctor examines.
type doctorCluster struct {
	*companions.Cluster
	t        testing.TB
	password string   // the password with which the doctor connects to PostgreSQL
	secrets  []string // no report may contain these passwords

	skewed string // host:port of the companion whose clock is wrong
	from   int    // number of the first connection with the wrong clock, counted from 1 in each examination
	asked  int    // number of connections to the companion so far in this examination
}

// doctorRole is the doctor's role on PostgreSQL: no superuser, and with a password.
const doctorRole = "watchman"

// newDoctorCluster starts a cluster on which the doctor's role may log in.
func newDoctorCluster(t *testing.T) *doctorCluster {
	t.Helper()
	o := companions.Options{Nodes: 3, Flags: []string{"--initdb_options=--no-data-checksums"}} // with checksums, pg_rewind needs no wal_log_hints
	p := &doctorCluster{Cluster: startCompanions(t, o), t: t, password: "open-sesame"}
	p.secrets = []string{p.password}
	primary := primaryOf(t, p.Cluster)
	execOn(t, primary,
		"SET password_encryption = 'scram-sha-256'", // version 13 would store it with md5
		"CREATE ROLE "+doctorRole+" LOGIN PASSWORD '"+p.password+"' IN ROLE pg_monitor",
	)
	for _, n := range p.Nodes {
		editHBA(t, n, func(rules string) string { return "host all " + doctorRole + " 127.0.0.1/32 scram-sha-256\n" + rules })
		execOn(p.t, n, "SELECT pg_reload_conf()")
	}
	p.awaitReplay(primary)
	return p
}

// look runs the doctor and returns the code and node of each finding.
func (p *doctorCluster) look() []string {
	p.t.Helper()
	r := doctor.Request{
		Options: client.Options{TLS: p.Nodes[0].TLS(), Timeout: 5 * time.Second, Dial: p.dial}, Timeout: 5 * time.Second,
		Addrs: companionAddrs(p.Nodes), Secrets: []string{p.password},
		Connect: func(addr string) (*pgx.ConnConfig, error) {
			return pgx.ParseConfig(fmt.Sprintf("postgres://%s:%s@%s/postgres?sslmode=disable", doctorRole, p.password, addr))
		},
	}
	p.asked = 0
	findings := doctor.Look(pgtest.Context(p.t), r)
	text, err := json.Marshal(findings)
	pgtest.OK(p.t, err)
	for _, secret := range p.secrets {
		if bytes.Contains(text, []byte(secret)) {
			p.t.Errorf("the report contains a password: %s", text)
		}
	}
	codes := []string{}
	for i := range findings {
		for node := range strings.SplitSeq(findings[i].Node, ", ") {
			if findings[i].Code != "parameter_differs" { // most faults are caused by a setting on one node
				codes = append(codes, strings.TrimSpace(findings[i].Code+" "+node))
			}
		}
	}
	slices.Sort(codes)
	return codes
}

// finds() repeats the examination until the doctor reports exactly these findings, because the
// cluster needs a moment to notice a change. The parameter what describes the state of the cluster.
func (p *doctorCluster) finds(what string, want ...string) {
	p.t.Helper()
	began := time.Now()
	slices.Sort(want)
	var got []string
	harness.Await(p.t, fmt.Sprintf("the doctor to find %q with %s", want, what), func() bool {
		if now := p.look(); !slices.Equal(now, got) {
			got = now
			p.t.Logf("with %s the doctor finds %q", what, got)
		}
		return slices.Equal(got, want)
	})
	p.t.Logf("FIGURES %s: %v", what, time.Since(began))
}

// dial connects to companions. It changes the time in the answers of the companion p.skewed.
func (p *doctorCluster) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := p.Dial(ctx, network, addr)
	if err != nil || addr != p.skewed {
		return conn, err
	}
	if p.asked++; p.asked < p.from {
		return conn, nil
	}
	return skewedConn{conn}, nil
}

// A skewedConn adds one hour to the Date header of a companion's answers. To change the companion's
// own time, the test would have to change the machine's clock.
type skewedConn struct{ net.Conn }

func (c skewedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	const header = "\r\nDate: "
	if at := bytes.Index(b[:n], []byte(header)); at >= 0 {
		date := b[at+len(header) : at+len(header)+len(http.TimeFormat)]
		if sent, err := http.ParseTime(string(date)); err == nil {
			copy(date, sent.Add(time.Hour).Format(http.TimeFormat))
		}
	}
	return n, err
}

// The doctor finds each fault of a cluster, and reports none after the repair.
func TestTheDoctorFindsEachFault(t *testing.T) {
	tier.Nightly(t)
	p := newDoctorCluster(t)
	p.finds("a healthy cluster") // the nodes report their new pg_hba.conf one after the other
	primary := primaryOf(t, p.Cluster)
	others := othersThan(p.Cluster, primary)
	p.wrongPassword()
	p.fullSlot(primary)
	p.pausedReplay(others[0])
	p.pendingRestart(others[1])
	p.fourthVoter()
	if others[0].TLS() == nil { // with TLS the test cannot change the answers
		p.clocks(others[0])
	}
	p.twoPrimaries(primary, others[0])
	p.noHints(others[1])
}

func (p *doctorCluster) wrongPassword() {
	right := p.password
	p.password = "open-barley"
	p.secrets = append(p.secrets, p.password)
	p.finds("a wrong password", "wrong_credentials n1", "wrong_credentials n2", "wrong_credentials n3")
	p.password = right
	p.finds("the right password")
}

func (p *doctorCluster) fullSlot(primary *companions.Node) {
	execOn(p.t, primary, "CHECKPOINT", "SELECT pg_create_physical_replication_slot('forgotten', true)") // the slot begins at the checkpoint
	p.finds("a new slot that holds no WAL")
	const fill = "SELECT pg_switch_wal() FROM pg_logical_emit_message(false, 'helios', '')"
	execOn(p.t, primary, "ALTER SYSTEM SET wal_keep_size = 0", "ALTER SYSTEM SET max_slot_wal_keep_size = '64MB'", "SELECT pg_reload_conf()", fill, fill, fill)
	p.finds("an inactive slot that is nearly full", "slot_inactive "+primary.Name)
	execOn(p.t, primary, fill, fill)
	p.awaitReplay(primary) // otherwise the checkpoint removes WAL that is being sent, which ends the walreceivers
	execOn(p.t, primary, "CHECKPOINT")
	p.finds("a full slot", "slot_full "+primary.Name)
	execOn(p.t, primary, "SELECT pg_drop_replication_slot('forgotten')", "ALTER SYSTEM RESET wal_keep_size", "ALTER SYSTEM RESET max_slot_wal_keep_size", "SELECT pg_reload_conf()")
	p.finds("the slot dropped")
}

func (p *doctorCluster) pausedReplay(n *companions.Node) {
	execOn(p.t, n, "SELECT pg_wal_replay_pause()")
	p.finds("a paused replay", "replay_paused "+n.Name)
	execOn(p.t, n, "SELECT pg_wal_replay_resume()")
	p.finds("the replay resumed")
}

func (p *doctorCluster) pendingRestart(n *companions.Node) {
	execOn(p.t, n, "ALTER SYSTEM SET max_wal_senders = 20", "SELECT pg_reload_conf()")
	p.finds("a setting that waits for a restart", "pending_restart "+n.Name)
	execOn(p.t, n, "ALTER SYSTEM RESET max_wal_senders", "SELECT pg_reload_conf()")
	p.finds("the setting reset")
}

// awaitReplay returns when the replicas have received and replayed the primary's current WAL. After a
// switch of WAL, the replay is at the next segment while the padding of the last one is still on its way.
func (p *doctorCluster) awaitReplay(primary *companions.Node) {
	p.t.Helper()
	end := queryOn[string](p.t, primary, "SELECT pg_current_wal_lsn()::text")
	for _, n := range othersThan(p.Cluster, primary) {
		harness.Await(p.t, n.Name+" to have replayed "+end, func() bool {
			return queryOn[bool](p.t, n, "SELECT least(pg_last_wal_replay_lsn(), coalesce(pg_last_wal_receive_lsn(), '0/0')) >= '"+end+"'")
		})
	}
}

func (p *doctorCluster) fourthVoter() {
	w, err := p.Add("w", true)
	pgtest.OK(p.t, err)
	p.finds("a fourth voter", "even_voters")
	_, err = operator(p.t, p.Nodes[0]).Remove(pgtest.Context(p.t), w.Name)
	pgtest.OK(p.t, err)
	pgtest.OK(p.t, w.Kill())
	p.Nodes = slices.DeleteFunc(p.Nodes, func(n *companions.Node) bool { return n == w })
	p.finds("three voters")
}

func (p *doctorCluster) clocks(n *companions.Node) {
	p.skewed, p.from = n.Companion, 1
	p.finds("a wrong clock", "clock_off "+n.Name)
	p.from = 2
	p.finds("a clock that changes during the examination", "clock_jump "+n.Name)
	p.skewed = ""
	p.finds("correct clocks")
}

// twoPrimaries promotes a replica whose companion is down.
func (p *doctorCluster) twoPrimaries(primary, n *companions.Node) {
	pgtest.OK(p.t, n.KillCompanion())
	p.finds("a companion that is down", "never_heard "+n.Name, "unreachable_companion "+n.Name)
	execOn(p.t, n, "SELECT pg_promote()")
	p.finds("two primaries", "two_primaries "+n.Name, "never_heard "+n.Name, "unreachable_companion "+n.Name)
	pgtest.OK(p.t, n.Start())
	p.finds("two primaries of which one was stopped", "astray "+n.Name, "postgres_ended "+n.Name)
	_, err := operator(p.t, primary).Reinit(pgtest.Context(p.t), n.Name)
	pgtest.OK(p.t, err)
	p.finds("the former second primary cloned again")
	if now := primaryOf(p.t, p.Cluster); now != primary {
		p.t.Errorf("the primary is %s, want still %s", now.Name, primary.Name)
	}
}

// noHints starts a replica with wal_log_hints=off, so that pg_rewind could not rewind it.
func (p *doctorCluster) noHints(n *companions.Node) {
	pgtest.OK(p.t, n.KillCompanion())
	i, err := pgctl.New(pgctl.Config{Dir: n.Dir, Detached: true, Settings: map[string]string{"wal_log_hints": "off"}})
	pgtest.OK(p.t, err)
	_, err = i.Adopt(pgtest.Context(p.t))
	pgtest.OK(p.t, err)
	pgtest.OK(p.t, i.Stop(pgtest.Context(p.t), pgctl.Fast))
	p.finds("a machine that is down", "never_heard "+n.Name, "unreachable_companion "+n.Name, "unreachable_postgres "+n.Name)
	pgtest.OK(p.t, i.Start(pgtest.Context(p.t)))
	i.Release()
	pgtest.OK(p.t, n.Start())
	p.finds("wal_log_hints off", "no_rewind "+n.Name, "pending_restart "+n.Name) // the companion has turned it on for the next start
	pgtest.OK(p.t, n.StopPostgres(pgtest.Context(p.t), pgctl.Fast))              // the companion starts it
	p.finds("wal_log_hints on")
}
