package doctor

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/server/internal/apifake"
)

// codes returns the codes of the findings with their nodes, in order.
func codes(p *picture) []string {
	var all []string
	for _, f := range p.findings() {
		all = append(all, strings.TrimSuffix(f.Code+" "+f.Node, " "))
	}
	return all
}

// companions serves the API for each node of apifake's cluster, and puts the true
// addresses in the log. It returns the addresses.
func companions(t *testing.T) (addrs []string, clusters map[string]*apifake.Cluster) {
	t.Helper()
	clusters = map[string]*apifake.Cluster{}
	for _, name := range []string{"n1", "n2", "n3"} {
		c := apifake.New(name)
		handler := api.New(api.Config{Cluster: c})
		server := httptest.NewServer(handler)
		t.Cleanup(server.Close)
		clusters[name] = c
		addrs = append(addrs, strings.TrimPrefix(server.URL, "http://"))
	}
	for _, c := range clusters {
		c.SetState(func(s *failover.State) {
			for i := range s.Members {
				s.Members[i].Companion = addrs[i]
			}
		})
	}
	return addrs, clusters
}

// noCompanion returns the address of a server that closes every connection.
func noCompanion(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	t.Cleanup(server.Close)
	return strings.TrimPrefix(server.URL, "http://")
}

func request(addrs ...string) Request {
	return Request{Addrs: addrs, Timeout: 5 * time.Second, Options: client.Options{Timeout: 5 * time.Second}}
}

func TestEveryCompanionIsQueried(t *testing.T) {
	tier.Quick(t)
	addrs, clusters := companions(t)
	if got, want := codes(look(t.Context(), request(addrs[0]))), []string{"not_asked"}; !slices.Equal(got, want) {
		t.Errorf("findings for a healthy cluster: %q, want %q", got, want)
	}
	clusters["n3"].Change(func(f *apifake.Facts) { f.Local.Primary = true })
	silent := noCompanion(t)
	clusters["n1"].SetState(func(s *failover.State) { s.Members[0].Companion = silent })
	got := codes(look(t.Context(), request(addrs[0])))
	if want := []string{"unreachable_companion n1", "two_primaries n3", "not_asked"}; !slices.Equal(got, want) {
		t.Errorf("findings with two primaries and one companion down: %q, want %q", got, want)
	}
}

func TestFilesOfThisMachineAreChecked(t *testing.T) {
	tier.Quick(t)
	dir := t.TempDir()
	r := certs.Request{Dir: filepath.Join(dir, "ca"), Name: "n1", Hosts: []string{"n1"}, Days: 3, Now: time.Now()}
	pgtest.OK(t, certs.Init(r))
	home, err := certs.Node(r)
	pgtest.OK(t, err)
	wanted := request(noCompanion(t))
	wanted.PGData, wanted.State, wanted.Certs = dir, filepath.Join(dir, "not/yet/there"), home
	p := look(t.Context(), wanted)
	got := codes(p)
	if want := []string{"no_companion", "pgdata", "certificate", "certificate"}; !slices.Equal(without(got, "disk_space"), want) {
		t.Errorf("findings %q, want %q", got, want)
	}
	if len(p.Local.Disks) != 2 || p.Local.Disks[0].Total == 0 || p.Local.Disks[0].Dir != dir {
		t.Errorf("the disks are %+v, want those of %s and of a directory that does not exist yet", p.Local.Disks, dir)
	}
}

// without removes one code from a list. Tests ignore findings that depend on the machine.
func without(codes []string, code string) []string {
	return slices.DeleteFunc(slices.Clone(codes), func(c string) bool { return c == code })
}

func TestServersAreCheckedOverSQL(t *testing.T) {
	tier.CI(t)
	n := pgtest.New(t, pgtest.Options{Settings: map[string]string{
		"wal_log_hints": "off", "max_slot_wal_keep_size": "1MB", "max_wal_senders": "3", "wal_keep_size": "0",
	}}).Primary()
	for _, sql := range []string{
		"SELECT pg_create_physical_replication_slot('full', true)", "SELECT pg_create_physical_replication_slot('idle', true)",
		"SELECT pg_switch_wal()", "CREATE TABLE t()", "SELECT pg_switch_wal()", "CREATE TABLE u()", "SELECT pg_switch_wal()", "CHECKPOINT",
	} {
		pgtest.OK(t, n.Exec(t.Context(), sql))
	}
	wanted := request(noCompanion(t))
	wanted.Servers = []string{n.Addr()}
	wanted.Connect = func(string) (*pgx.ConnConfig, error) { return pgx.ParseConfig(n.DSN()) }
	if server, ok := n.Server().(*pgtest.LocalServer); ok {
		wanted.PGData = server.Dir()
	}
	p := look(t.Context(), wanted)
	got := without(codes(p), "disk_space")
	at := " " + n.Addr()
	want := []string{"no_companion", "no_rewind" + at, "synchronous_standby_names" + at, "max_wal_senders" + at}
	if wanted.PGData != "" { // with PGData the server's files are checked too
		want = append(want, "no_rewind", "local_server", "local_server")
	}
	want = append(want, "slot_full"+at, "slot_full"+at)
	if wanted.PGData != "" {
		want = append(want, "open_access") // the tests use trust in pg_hba.conf
	}
	checksums, err := pgtest.Value[string](t.Context(), n, "SHOW data_checksums")
	pgtest.OK(t, err)
	if checksums == "on" { // the default from PostgreSQL 18 on; pg_rewind then needs no wal_log_hints
		want = without(without(want, "no_rewind"), "no_rewind"+at)
	}
	if !slices.Equal(got, want) {
		t.Errorf("findings %q, want %q; the server: %+v", got, want, p.Servers)
	}

	wanted.Connect = func(string) (*pgx.ConnConfig, error) {
		conf, err := pgx.ParseConfig(n.DSN())
		if err == nil {
			conf.User = "nobody_of_that_name"
		}
		return conf, err
	}
	wanted.PGData = ""
	if got, want := codes(look(t.Context(), wanted)), []string{"no_companion", "wrong_credentials" + at}; !slices.Equal(got, want) {
		t.Errorf("findings for an unknown user: %q, want %q", got, want)
	}
}

func TestStatisticsAndCollationsAreCheckedInEachDatabase(t *testing.T) {
	tier.CI(t)
	n := pgtest.New(t, pgtest.Options{Settings: map[string]string{"autovacuum": "off"}}).Primary()
	pgtest.OK(t, n.Exec(t.Context(), "CREATE DATABASE shop"))
	conf, err := pgx.ParseConfig(n.DSN())
	pgtest.OK(t, err)
	wanted := Request{Timeout: time.Minute, Connect: func(string) (*pgx.ConnConfig, error) { return conf.Copy(), nil }}
	shop := conf.Copy()
	shop.Database = "shop"
	conn, err := pgx.ConnectConfig(t.Context(), shop)
	pgtest.OK(t, err)
	defer conn.Close(t.Context())
	for _, tt := range []struct {
		sql      string
		upgraded bool
		want     []string
	}{
		{"CREATE TABLE t AS SELECT generate_series(1, 1000)", false, nil},
		{"SELECT", true, []string{"no_statistics"}},
		{`ANALYZE t; CREATE COLLATION old (provider = icu, locale = 'de', version = '1')`, true, nil},
		{"CREATE TABLE u (name text COLLATE old)", false, []string{"collation_version"}},
	} {
		_, err := conn.Exec(t.Context(), tt.sql)
		pgtest.OK(t, err)
		p := &picture{Servers: make([]serverAnswer, 1)}
		pgtest.OK(t, p.Servers[0].look(t.Context(), wanted, tt.upgraded))
		var got []string
		for _, f := range databases(p) {
			got = append(got, f.Code)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("after %s: findings %q, want %q", tt.sql, got, tt.want)
		}
	}
}
