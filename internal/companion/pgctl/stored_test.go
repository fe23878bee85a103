package pgctl

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/stored"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestSettingsOfEarlierReleasesAreRead(t *testing.T) {
	tier.CI(t)
	stored.Each(t, func(t *testing.T, files string) {
		ctx, i := testContext(t), newDetached(t, "n2")
		initialise(ctx, t, i)
		entries, err := os.ReadDir(files)
		ok(t, err)
		for _, e := range entries {
			text, err := os.ReadFile(filepath.Join(files, e.Name()))
			ok(t, err)
			ok(t, i.user.WriteFile(filepath.Join(i.Dir(), e.Name()), strings.ReplaceAll(string(text), "/var/lib/postgresql/n2", i.Dir())))
		}
		passfile := "passfile='" + i.Dir() + ".helios/pgpass' "
		if filepath.Base(files) == "v1" { // its clusters have no password
			passfile = ""
		}
		gate := GateName
		if slices.Contains([]string{"v1", "v2", "v3", "v4"}, filepath.Base(files)) {
			gate = "helios"
		}
		senderTimeout, receiverTimeout := "", ""
		if gate == "helios" || filepath.Base(files) == "v5" {
			senderTimeout, receiverTimeout = "30s", "10s"
		}

		ok(t, i.Configure(map[string]string{"work_mem": "5MB"}))
		again := detachedFrom(t, Config{Binaries: i.cfg.Binaries, Name: i.cfg.Name, Dir: i.cfg.Dir, Log: i.cfg.Log, Detached: true})
		settings, err := again.conf.Settings()
		ok(t, err)
		for name, want := range map[string]string{
			"work_mem": "5MB", "synchronous_standby_names": gate, "wal_sender_timeout": senderTimeout, "wal_receiver_timeout": receiverTimeout,
			"primary_conninfo": "host=127.0.0.1,127.0.0.1 port=7102,5501 user=postgres " + passfile + "application_name=n2 " +
				"connect_timeout=3 keepalives_idle=5 keepalives_interval=2 keepalives_count=2",
		} {
			if got := settings[name]; got != want {
				t.Errorf("%s = %q, want %q", name, got, want)
			}
		}
	})
}
