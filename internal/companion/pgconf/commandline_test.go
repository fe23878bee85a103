package pgconf

import (
	"slices"
	"strings"
	"testing"
)

func TestOptionsOfATemporaryStartAreNotReused(t *testing.T) {
	for name, tt := range map[string]struct{ saved, want string }{
		"an ordinary start": {"-D /d -p 5433 -F", "-D /d -p 5433 -F"},
		"pg_upgrade":        {"-D /d -p 50432 -b -c fsync=off -c config_file=/etc/p.conf -c listen_addresses=", "-D /d -c config_file=/etc/p.conf"},
		"a setup script":    {"-D /d -c work_mem=1MB -c listen_addresses=", "-D /d -c work_mem=1MB"},
	} {
		if got := strings.Join(withoutTemporary(strings.Fields(tt.saved)), " "); got != tt.want {
			t.Errorf("%s: withoutTemporary(%s) = %s, want %s", name, tt.saved, got, tt.want)
		}
	}
}

func TestParseArgs(t *testing.T) {
	got := parseArgs([]string{"-D", "/data", "-p5433", "-c", "config_file=/etc/x", "--wal-level=logical", "-F", "-k", "/run", "-i"})
	if got.dir != "/data" || got.configFile() != "/etc/x" {
		t.Errorf("parseArgs = %+v", got)
	}
	for name, want := range map[string]string{"port": "5433", "wal_level": "logical", "fsync": "off", "unix_socket_directories": "/run"} {
		if got.set[name] != want {
			t.Errorf("%s = %q, want %q", name, got.set[name], want)
		}
	}
	if want := []string{"-p5433", "-c", "config_file=/etc/x", "--wal-level=logical", "-F", "-k", "/run", "-i"}; !slices.Equal(got.rest, want) {
		t.Errorf("rest = %q, want %q", got.rest, want)
	}
}
