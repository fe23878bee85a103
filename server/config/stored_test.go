package config

import (
	"flag"
	"log/slog"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/stored"
)

func TestFilesOfEarlierReleasesAreReadTheSame(t *testing.T) {
	want := Config{
		Name: "n1", PGData: "/var/lib/postgresql/n1", State: "/var/lib/helios/n1",
		Listen: "0.0.0.0:7201", Advertise: "db1:7201", Postgres: "db1:5433", Join: []string{"db2:7201", "db3:7201"},
		Zone: "it's eu1", Priority: 3, NoCandidate: true, NoSync: true,
		TLS: "/etc/helios/tls", TokenFile: "/etc/helios/token", ReadTokenFile: "/etc/helios/read_token", Network: NetworkWAN,
		PGBin: "/usr/lib/postgresql/15/bin", Superuser: "admin", Fencing: FencingRelaxed, HardStopGrace: 5 * time.Second,
		HealthCheckInterval: 300 * time.Millisecond, HealthCheckTimeout: 2 * time.Second,
		LagMonitorInterval: time.Second, LagThreshold: 10 * time.Second,
		WALBufferSize: 512 << 20, WALBatchSize: 128 << 10,
		Settings: failover.Settings{
			Mode: failover.Semisync, K: 2, Lease: 12 * time.Second, MaxLag: 16 << 20,
			SealBudget: 200 * time.Millisecond, PromoteBudget: 20 * time.Second, StopBudget: time.Minute,
			MaxDiskStall: Default().Settings.MaxDiskStall,
		},
		LogLevel: slog.LevelDebug, LogFormat: LogJSON,
		HookTimeout: Default().HookTimeout, UI: Default().UI,
	}
	stored.Each(t, func(t *testing.T, files string) {
		fs := flag.NewFlagSet("test", flag.ContinueOnError)
		l := Register(fs)
		must.OK(t, fs.Parse([]string{"--config", filepath.Join(files, "helios.conf")}))
		e, err := l.Load(nil)
		must.OK(t, err)
		if !reflect.DeepEqual(e.Config, want) {
			t.Errorf("the file results in\n%+v, want\n%+v", e.Config, want)
		}
	})
}
