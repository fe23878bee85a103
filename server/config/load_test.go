package config

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/must"
)

// load combines a command line, an environment and a file. If file is "", no file is used.
func load(t *testing.T, args string, environ []string, file string) (*Effective, error) {
	t.Helper()
	fs := flag.NewFlagSet("test", flag.ContinueOnError)
	l := Register(fs)
	if file != "" {
		name := must.TempFile(t, "helios.conf", file)
		args += " --config " + name
	}
	if err := fs.Parse(strings.Fields(args)); err != nil {
		return nil, err
	}
	return l.Load(environ)
}

// setting returns the setting called name.
func (e *Effective) setting(t *testing.T, name string) Setting {
	t.Helper()
	for _, s := range e.Settings {
		if s.Name == name {
			return s
		}
	}
	t.Fatalf("there is no setting %s", name)
	return Setting{}
}

func TestPrecedenceIsFlagEnvironmentFileDefault(t *testing.T) {
	const file = "name = 'n1'\npgdata = /tmp/x  # a comment\nlease '4s'\n"
	for name, tt := range map[string]struct {
		args    string
		environ []string
		file    string
		want    time.Duration
		from    string
		where   string
	}{
		"default":           {"--name n1 --pgdata x", nil, "", 2 * time.Second, FromDefault, ""},
		"file":              {"", nil, file, 4 * time.Second, FromFile, "helios.conf:3"},
		"environment":       {"", []string{"HELIOS_LEASE=5s"}, file, 5 * time.Second, FromEnvironment, "HELIOS_LEASE"},
		"empty environment": {"", []string{"HELIOS_LEASE="}, file, 4 * time.Second, FromFile, "helios.conf:3"},
		"flag":              {"--lease 6s", []string{"HELIOS_LEASE=5s"}, file, 6 * time.Second, FromFlag, "--lease"},
	} {
		t.Run(name, func(t *testing.T) {
			e, err := load(t, tt.args, tt.environ, tt.file)
			must.OK(t, err)
			got := e.setting(t, "lease")
			if e.Config.Settings.Lease != tt.want || got.From != tt.from || !strings.HasSuffix(got.Where, tt.where) {
				t.Errorf("lease is %v from %s at %q, want %v from %s at %q", e.Config.Settings.Lease, got.From, got.Where, tt.want, tt.from, tt.where)
			}
		})
	}
}

func TestPrintedSettingsCanBeUsedAsAFile(t *testing.T) {
	first, err := load(t, "--name n1 --pgdata /x/y --join h1:1,h2:2 --zone a'b --replication_mode semisync --k 2 --witness=off", nil, "")
	must.OK(t, err)
	var file strings.Builder
	for _, s := range first.Settings {
		file.WriteString(s.Line() + "\n")
	}
	second, err := load(t, "", nil, file.String())
	if err != nil {
		t.Fatalf("the file\n%s\nis refused: %v", file.String(), err)
	}
	for i, s := range second.Settings {
		if want := first.Settings[i]; s.Value != want.Value || s.From != FromFile {
			t.Errorf("%s is %q from %s, want %q from the file", s.Name, s.Value, s.From, want.Value)
		}
	}
}

func TestDerivedDefaults(t *testing.T) {
	for name, tt := range map[string]struct {
		args                       string
		state, advertise, postgres string
	}{
		"one machine":     {"--pgdata /x/n1/", "/x/n1.helios", "127.0.0.1:7101", "127.0.0.1:5432"},
		"three":           {"--pgdata /x/n1 --listen 0.0.0.0:7101 --advertise db1:7101 --insecure", "/x/n1.helios", "db1:7101", "db1:5432"},
		"all of it given": {"--pgdata /x --state /y --listen db1:1 --insecure --advertise db2:2 --postgres db3:3", "/y", "db2:2", "db3:3"},
		"a witness":       {"--witness --state /y", "/y", "127.0.0.1:7101", ""},
	} {
		t.Run(name, func(t *testing.T) {
			e, err := load(t, "--name n1 "+tt.args, nil, "")
			must.OK(t, err)
			if c := e.Config; c.State != tt.state || c.Advertise != tt.advertise || c.Postgres != tt.postgres {
				t.Errorf("state %q, advertise %q, postgres %q; want %q, %q, %q", c.State, c.Advertise, c.Postgres, tt.state, tt.advertise, tt.postgres)
			}
		})
	}
}

func TestErrorsNameTheSettingAndTheRemedy(t *testing.T) {
	for name, tt := range map[string]struct{ args, file, want string }{
		"no name":            {"--pgdata /x", "", "name: not set; choose a permanent name, such as --name n1"},
		"a name of ours":     {"--pgdata /x --name Helios", "", "name: helios is reserved for the companion's own connections"},
		"name in SQL":        {"--pgdata /x --name a'b", "", `name: "a'b" is not a valid name for a node`},
		"no data":            {"--name n1", "", "pgdata: not set"},
		"witness with data":  {"--name n1 --witness --pgdata /x", "", "pgdata: a witness has no PostgreSQL"},
		"witness, no state":  {"--name n1 --witness", "", "state: not set; a witness needs a directory"},
		"state inside":       {"--name n1 --pgdata /x --state /x/helios", "", "state: is inside pgdata"},
		"plain text":         {"--name n1 --pgdata /x --listen 10.0.0.1:7101", "", "tls: not set, and other machines can reach 10.0.0.1:7101"},
		"both":               {"--name n1 --pgdata /x --tls /t --insecure", "", "insecure: contradicts tls"},
		"every address":      {"--name n1 --pgdata /x --listen :7101 --insecure", "", "advertise: not set, and other machines cannot use :7101"},
		"advertised nowhere": {"--name n1 --pgdata /x --listen :7101 --advertise 0.0.0.0:7101 --insecure", "", "advertise: other machines cannot use 0.0.0.0:7101"},
		"no port":            {"--name n1 --pgdata /x --listen localhost", "", `listen: "localhost" is not host:port`},
		"join":               {"--name n1 --pgdata /x --join h1", "", `join: "h1" is not host:port`},
		"port taken":         {"--name n1 --pgdata /x --postgres 127.0.0.1:7101", "", "postgres: is the companion's own address"},
		"short lease":        {"--name n1 --pgdata /x --lease 100ms --health_check_interval 20ms", "", "lease: is 100ms; must be 250ms or more"},
		"a wide network":     {"--name n1 --pgdata /x --network wan", "", "lease: is 2s; with network = wan it must be more than 6s, or it expires whenever the leader changes; increase lease, 12s is enough"},
		"slow checks":        {"--name n1 --pgdata /x --lease 2s --health_check_interval 1s", "", "lease: is 2s; must be at least 4 times health_check_interval (1s), so that a hung PostgreSQL is noticed within a lease; increase lease to 4s"},
		"no patience":        {"--name n1 --pgdata /x --hard_stop_grace 0", "", "hard_stop_grace: is 0; must be 100ms or more; to keep a primary running"},
		"k":                  {"--name n1 --pgdata /x --k 0", "", "k: is 0; must be 1 or more"},
		"min_replicas":       {"--name n1 --pgdata /x --min_replicas 2", "", "min_replicas: is 2; must be from 0 to k (1)"},
		"batch":              {"--name n1 --pgdata /x --wal_batch_size 2MB", "", "wal_batch_size: must be from 8kB to 1MB"},
		"seal_budget":        {"--name n1 --pgdata /x --seal_budget 0", "", "seal_budget: is 0s; must be 1ms or more"},
		"no unit":            {"--lease 2", "", `"2" is not a time; give a unit, as in 500ms, 2s or 1min`},
		"no size":            {"--wal_buffer_size 1Gb/s", "", `"1Gb/s" is not a size`},
		"no word":            {"--fencing sloppy", "", `"sloppy" is not one of strict, relaxed`},
		"no boolean":         {"--witness=perhaps", "", `"perhaps" is not on or off`},
		"value in the file":  {"", "name = n1\nlease = 2\n", `helios.conf:2: lease: "2" is not a time`},
		"misspelled":         {"", "namme = n1\n", `helios.conf:1: there is no setting "namme"; did you mean name?`},
		"unknown":            {"", "shared_buffers = 1GB\n", `helios.conf:1: there is no setting "shared_buffers"; helios config lists all`},
		"include":            {"", "include 'other.conf'\n", "line 1: include: include is not supported"},
		"no file":            {"--config /nowhere/helios.conf", "", "configuration file: open /nowhere/helios.conf"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := load(t, tt.args, nil, tt.file)
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("error %v, want one with %q", err, tt.want)
			}
		})
	}
}

func TestFileMayBeginWithAByteOrderMark(t *testing.T) {
	for name, file := range map[string]string{
		"a setting": "\ufeffzone = eu\r\n",
		"a comment": "\ufeff# helios\nzone = eu\n",
		"UTF-16":    "\xff\xfez\x00o\x00n\x00e\x00=\x00e\x00u\x00",
		"nothing":   "\ufeff\nzone = eu\n",
	} {
		t.Run(name, func(t *testing.T) {
			e, err := load(t, "--name n1 --pgdata /x", nil, file)
			if err != nil || e.Config.Zone != "eu" {
				t.Errorf("Load = %+v, %v, want zone eu", e, err)
			}
		})
	}
	if _, err := load(t, "--name n1 --pgdata /x", nil, "# a file in UTF-8\nz\x00o\x00"); err == nil || !strings.Contains(err.Error(), "save it as UTF-8") {
		t.Errorf("a file with a part in UTF-16: %v, want an error that names the encoding", err)
	}
}

func TestProbableMistakesCauseWarnings(t *testing.T) {
	for name, tt := range map[string]struct {
		args    string
		environ []string
		want    string
	}{
		"nothing":                       {"", []string{"HELIOS_COMPANION=x", "HELIOS_TEST_TLS=1", "HOME=/"}, ""},
		"a variable":                    {"", []string{"HELIOS_LEESE=3s"}, "HELIOS_LEESE is not used; did you mean HELIOS_LEASE?"},
		"a cluster's setting":           {"--join h1:7101 --k 1", nil, "--k: k belongs to the cluster and is ignored with join; to change it, use helios settings set k=1"},
		"a lease too short":             {"--lease 900ms --network lan-fast", nil, "lease is 900ms: below 1s a busy machine may lose its lease without a failure"},
		"a lease short for the network": {"--network wan --lease 7s", nil, "lease is 7s: with network = wan the replacement of a lost leader may take longer, and commits wait meanwhile; 12s is enough"},
		"the cluster has its own lease": {"--network wan --join h1:7101", nil, "lease is 2s: with network = wan the replacement of a lost leader may take longer, and commits wait meanwhile; 12s is enough"},
	} {
		t.Run(name, func(t *testing.T) {
			e, err := load(t, "--name n1 --pgdata /x "+tt.args, tt.environ, "")
			must.OK(t, err)
			if got := strings.Join(e.Warnings, "\n"); got != tt.want {
				t.Errorf("warnings are %q, want %q", got, tt.want)
			}
		})
	}
}

func TestMemberHasTheNodesSettings(t *testing.T) {
	e, err := load(t, "--name n1 --pgdata /x --zone z --priority 3 --nosync --nocandidate", nil, "")
	must.OK(t, err)
	want := failover.Member{Name: "n1", Companion: "127.0.0.1:7101", Postgres: "127.0.0.1:5432", Zone: "z", Priority: 3, NoCandidate: true, NoSync: true}
	if got := e.Config.Member(); got != want {
		t.Errorf("Member() = %+v, want %+v", got, want)
	}
}

func TestTokenFileHasOneWordAndIsNotPublic(t *testing.T) {
	for name, tt := range map[string]struct {
		content string
		mode    os.FileMode
		want    string
	}{
		"a token":   {"secret\n", 0o600, ""},
		"a mark":    {"\ufeffsecret\r\n", 0o600, ""},
		"UTF-16":    {"\xff\xfes\x00e\x00c\x00r\x00e\x00t\x00", 0o600, ""},
		"a group's": {"secret\n", 0o640, ""},
		"open":      {"secret\n", 0o644, "all users can read"},
		"empty":     {"\n", 0o600, "does not contain exactly one word"},
		"a text":    {"two words", 0o600, "does not contain exactly one word"},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "token")
			must.OK(t, os.WriteFile(file, []byte(tt.content), tt.mode))
			token, err := ReadToken(file)
			lacksToken := err != nil || token != "secret"
			lacksError := err == nil || !strings.Contains(err.Error(), tt.want)
			if (tt.want == "" && lacksToken) || (tt.want != "" && lacksError) {
				t.Errorf("ReadToken = %q, %v, want secret or %q", token, err, tt.want)
			}
		})
	}
}

// Operators set HELIOS_TLS for their commands, and run helios server --check in the same shell.
func TestTheCertificateOfAClientDoesNotReplaceThatInTheFile(t *testing.T) {
	client, node := filepath.Dir(must.TempFile(t, "client.crt", "")), filepath.Dir(must.TempFile(t, "node.crt", ""))
	for name, tt := range map[string]struct{ variable, line, want string }{
		"a client":           {client, "tls = /etc/helios/tls", "/etc/helios/tls"},
		"a node":             {node, "tls = /etc/helios/tls", node},
		"no tls in the file": {client, "", client},
	} {
		e, err := load(t, "", []string{"HELIOS_TLS=" + tt.variable}, "name = n1\npgdata = /tmp/x\n"+tt.line+"\n")
		must.OK(t, err)
		if e.Config.TLS != tt.want {
			t.Errorf("%s: tls = %s, want %s", name, e.Config.TLS, tt.want)
		}
	}
}
