package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// valueOf returns the value of a setting, or the error.
func valueOf(t *testing.T, name string, env []string, file string) string {
	t.Helper()
	e, err := load(t, "--name n1", env, "pgdata = /x\n"+file)
	if err != nil {
		return err.Error()
	}
	for _, s := range e.Settings {
		if s.Name == name {
			return s.Value
		}
	}
	return ""
}

func TestQuotesAreRemovedInEverySource(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"pgdata", `"/srv/n1"`, "/srv/n1"},
		{"pgdata", `"/srv/my #1"`, "/srv/my #1"},
		{"pgdata", `'"/srv/n1"'`, "/srv/n1"},
		{"pgdata", "“/srv/my data”", "/srv/my data"},
		{"pgdata", "‘/srv/n1’", "/srv/n1"},
		{"pgdata", "\u00a0/srv/n1\r", "/srv/n1"},
		{"zone", "„eu“", "eu"},
		{"zone", `"it's"`, "it's"},
		{"lease", `"5s"`, "5s"},
		{"superuser", "a$b", "a$b"},
		{"peers", `"a:1, b:2"`, "a:1,b:2"},
		{"peers", `"a:1","b:2"`, "a:1,b:2"},
		{"clone_command", `"restore %p"`, "restore %p"},
	} {
		if got := valueOf(t, tt.name, nil, tt.name+" = "+tt.text+" # comment"); got != tt.want {
			t.Errorf("file: %s = %s gives %q, want %q", tt.name, tt.text, got, tt.want)
		}
		if got := valueOf(t, tt.name, []string{envPrefix + strings.ToUpper(tt.name) + "=" + tt.text}, ""); got != tt.want {
			t.Errorf("environment: %s = %s gives %q, want %q", tt.name, tt.text, got, tt.want)
		}
	}
	if e, err := load(t, `--name "n1" --pgdata '/srv/n1' --lease "5s"`, nil, ""); err != nil || e.Config.PGData != "/srv/n1" {
		t.Errorf("flags: %+v, %v, want /srv/n1", e, err)
	}
}

func TestWhatOnlyAShellUnderstandsIsRefused(t *testing.T) {
	for line, want := range map[string]string{
		"pgdata = ~/n1": "~ in", "tls = '~postgres/tls'": "~ in", "pg_bin = /usr/bin:~/bin": "~ in", `state = "$HOME/x"`: "variables",
		"pgdata = '/srv/${NODE}'": "${NODE}", "zone = $ZONE": "$ZONE", "peers = a:1,db$(N):1": "$(N)", "superuser = $USER": "$USER",
		`pgdata = "/srv/n1`: "quotes", `pgdata = /srv/n1"`: "quotes", `pgdata = "/srv"/n1`: "quotes", `zone = “eu'`: "quotes",
	} {
		if got := valueOf(t, "", nil, line); !strings.Contains(got, want) || !strings.Contains(got, "helios.conf:2") {
			t.Errorf("%s: %q, want an error with its place and %q", line, got, want)
		}
	}
}

func TestPathsThatExistKeepTheirMeaning(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, path := range []string{`"/srv/n1"`, "~/n1", "$PGDATA"} {
		if err := os.MkdirAll(path, 0o700); err != nil {
			t.Fatal(err)
		}
		want, _ := filepath.Abs(path)
		if e, err := load(t, "--name n1", nil, "pgdata = "+path); err != nil || e.Config.PGData != want || len(e.Warnings) != 1 {
			t.Errorf("pgdata = %s: %+v, %v, want %s and a warning", path, e, err, want)
		}
	}
}
