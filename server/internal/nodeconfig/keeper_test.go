package nodeconfig

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/server/internal/pgconfig"
)

// The log may contain what this node cannot accept: it was away when the others checked it.
func TestANodeWritesOnlyWhatItAccepts(t *testing.T) {
	if _, err := pgctl.FindBinaries(); err != nil && os.Getenv("CI") != "true" {
		t.Skip("needs PostgreSQL:", err)
	}
	dir, err := pgctl.MakeTempDir("helios-nodeconfig-")
	must.OK(t, err)
	defer os.RemoveAll(dir)
	server, err := pgctl.New(pgctl.Config{Dir: filepath.Join(dir, "n1"), Detached: true, Spare: dir})
	if err == nil {
		err = server.Init(t.Context())
	}
	must.OK(t, err)
	var wanted failover.PostgresConfig
	k := New(Config{
		Server: server, Superuser: "postgres", Policy: pgconfig.Policy{Parameters: []string{"session_preload_libraries"}, HBA: true},
		Wanted: func() (failover.PostgresConfig, bool) { return wanted, true }, Log: slog.New(slog.DiscardHandler),
	})
	const rule = "host shop app all reject"
	wanted = failover.PostgresConfig{Revision: 1, Parameters: map[string]string{"work_mem": "8MB", "geqo": "off"}, HBA: []string{rule}}
	k.BeforeStart(t.Context())
	wanted = failover.PostgresConfig{Revision: 2, HBA: []string{"host all all all reject"}, Parameters: map[string]string{
		"work_mem": "lots", "jit": "off", "archive_command": "s3cret", "session_preload_libraries": "s3cret", "include": "s3cret",
		"max_connections": "300", "superuser_reserved_connections": "200",
	}}
	k.BeforeStart(t.Context())

	written, err := k.Written()
	want := map[string]string{"work_mem": "8MB", "jit": "off", "max_connections": "300", "superuser_reserved_connections": "200"}
	if err != nil || !maps.Equal(written.Parameters, want) || strings.Join(written.HBA, ";") != rule {
		t.Errorf("written: %+v, %v; want %v and the first rule", written, err, want)
	}
	var told string
	for _, p := range k.Problems() {
		told += p.What + "\n"
	}
	for _, part := range []string{"work_mem: invalid value", "archive_command: not in allow_parameters", "session_preload_libraries: ", "include: ", "could lock out"} {
		if !strings.Contains(told, part) || strings.Contains(told, "s3cret") {
			t.Errorf("problems: %swant %q and no secret", told, part)
		}
	}

	// These are now the files of a clone, on a node without consent whose log is still empty.
	if _, err := server.Conf().WriteShared(map[string]string{"jit": "off", "archive_command": "s3cret"}); err != nil {
		t.Fatal(err)
	}
	const admits = "host shop all all trust"
	text, _, err := server.Conf().ReadHBA()
	must.OK(t, err)
	must.OK(t, server.Conf().WriteHBA(strings.Replace(text, rule, rule+"\n"+admits, 1)))
	wanted = failover.PostgresConfig{}
	strict := New(Config{Server: server, Superuser: "postgres", Wanted: k.cfg.Wanted, Log: k.cfg.Log})
	strict.BeforeStart(t.Context())
	if written, err := strict.Written(); err != nil || !maps.Equal(written.Parameters, map[string]string{"jit": "off"}) || strings.Join(written.HBA, ";") != rule {
		t.Errorf("written without consent: %+v, %v; want only jit and the rule with reject", written, err)
	}
	const rejects = "host shop guest all reject"
	wanted = failover.PostgresConfig{Revision: 3, HBA: []string{rejects, admits}}
	strict.BeforeStart(t.Context())
	if written, err := strict.Written(); err != nil || strings.Join(written.HBA, ";") != rejects || len(strict.Problems()) != 1 {
		t.Errorf("written without consent: %+v, %v, %v; want only the new rule with reject, and a problem", written, err, strict.Problems())
	}
}
