package heliosprom_test

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	dto "github.com/prometheus/client_model/go"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliosprom"
	"github.com/heliosdb/helios/internal/bench/pgcanned"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/released"
	"github.com/heliosdb/helios/internal/wait"
)

// open opens a database on a cluster in memory. n1 is the primary, and n2 a replica.
func open(t *testing.T, database string) *sql.DB {
	t.Helper()
	cluster := pgcanned.NewCluster(2)
	db, err := helios.Open("helios://app@n1,n2/"+database+"?sslmode=disable&companion=n1:7101&consistency=strong&pool_max_conns=7",
		helios.WithDialFunc(cluster.Dial), helios.WithLookupFunc(cluster.Lookup))
	must.OK(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

// values returns all values of the collectors, as name{member}, name{reason} or name{state}.
func values(t *testing.T, registry *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := registry.Gather()
	must.OK(t, err)
	all := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			name := family.GetName()
			if member := label(m, "member") + label(m, "reason") + label(m, "state"); member != "" {
				name += "{" + member + "}"
			}
			all[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	return all
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// inUse returns a registry with the metrics of a database that has answered three reads and knows its
// replica.
func inUse(t *testing.T) *prometheus.Registry {
	t.Helper()
	db, registry := open(t, "shop"), prometheus.NewPedanticRegistry()
	registry.MustRegister(heliosprom.NewCollector(db))
	for range 3 {
		var name string
		must.OK(t, db.QueryRowContext(t.Context(), "SELECT name FROM users").Scan(&name))
	}
	err := wait.Until(t.Context(), time.Millisecond, func() (bool, error) {
		_, known := values(t, registry)["helios_driver_member_lag_seconds{n2:5432}"]
		return known, nil
	})
	must.OK(t, err)
	return registry
}

func TestTheCollectorShowsTheCluster(t *testing.T) {
	got := values(t, inUse(t))
	for name, want := range map[string]float64{
		"helios_driver_has_primary":                    1,
		"helios_driver_split_brain":                    0,
		"helios_driver_timeline":                       1,
		"helios_driver_primary_changes_total":          1,
		"helios_driver_companion_connected":            0,
		"helios_driver_tracker_state{idle}":            1,
		"helios_driver_member_up{n1:5432}":             1,
		"helios_driver_member_is_primary{n1:5432}":     1,
		"helios_driver_member_is_primary{n2:5432}":     0,
		"helios_driver_reads_total{n1:5432}":           3,
		"helios_driver_primary_reads_total{requested}": 3,
		"helios_driver_primary_reads_total{behind}":    0,
		"helios_driver_connections_max{n1:5432}":       7,
		"helios_driver_connections{n1:5432}":           1,
	} {
		if value, ok := got[name]; !ok || value != want {
			t.Errorf("%s = %v (%v), want %v", name, value, ok, want)
		}
	}
	if _, ok := got["helios_driver_member_lag_seconds{n1:5432}"]; ok {
		t.Error("the primary has a lag")
	}
}

func TestTwoDatabasesFitInOneRegistry(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(heliosprom.NewCollector(open(t, "shop")), heliosprom.NewCollector(open(t, "stock")))
	if err := registry.Register(heliosprom.NewCollector(open(t, "shop"))); !errors.As(err, new(prometheus.AlreadyRegisteredError)) {
		t.Errorf("a second collector for the same database: %v, want AlreadyRegisteredError", err)
	}
	if n, err := testutil.GatherAndCount(registry, "helios_driver_has_primary"); n != 2 || err != nil {
		t.Errorf("helios_driver_has_primary has %d series, %v, want one for each database", n, err)
	}
}

// other is another driver.
type other struct{ driver.Driver }

func (other) Open(string) (driver.Conn, error) { return nil, errors.New("not here") }

var registerOther = sync.OnceFunc(func() { sql.Register("other", other{}) })

func TestAnotherDriverIsRefused(t *testing.T) {
	registerOther()
	db, err := sql.Open("other", "")
	must.OK(t, err)
	defer db.Close()
	if err := prometheus.NewRegistry().Register(heliosprom.NewCollector(db)); err == nil || !strings.Contains(err.Error(), "cluster of this *sql.DB") {
		t.Errorf("Register = %v, want the reason", err)
	}
}

func TestNamesFollowThePrometheusRules(t *testing.T) {
	problems, err := testutil.CollectAndLint(heliosprom.NewCollector(open(t, "shop")))
	must.OK(t, err)
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
}

func TestReleasedMetricsStay(t *testing.T) {
	families, err := inUse(t).Gather()
	must.OK(t, err)
	now := released.Entries{}
	for _, family := range families {
		labels := map[string]bool{}
		for _, l := range family.GetMetric()[0].GetLabel() {
			labels[l.GetName()] = true
		}
		now[family.GetName()] = strings.ToLower(family.GetType().String()) + " by " + strings.Join(slices.Sorted(maps.Keys(labels)), ", ")
	}
	released.Check(t, "../api/driver-metrics.txt", now)
}

// Prometheus requires that all metrics with one name have the same label names.
func TestTwoHandlesOfOneDatabaseAreRegisteredWithALabelEach(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	for _, handle := range []string{"web", "jobs"} {
		must.OK(t, prometheus.WrapRegistererWith(prometheus.Labels{"handle": handle}, registry).Register(heliosprom.NewCollector(open(t, "shop"))))
	}
	if n, err := testutil.GatherAndCount(registry, "helios_driver_has_primary"); n != 2 || err != nil {
		t.Errorf("helios_driver_has_primary has %d values, %v; want 2", n, err)
	}
}

func TestADriverThatSleepsReportsNoFailure(t *testing.T) {
	servers, registry := pgcanned.NewCluster(2), prometheus.NewPedanticRegistry()
	db, err := helios.Open("helios://app@n1,n2/shop?sslmode=disable&sleep_after=1s", helios.WithDialFunc(servers.Dial), helios.WithLookupFunc(servers.Lookup))
	must.OK(t, err)
	defer db.Close()
	registry.MustRegister(heliosprom.NewCollector(db))
	must.OK(t, db.PingContext(t.Context()))
	cluster, err := helios.ClusterOf(db)
	must.OK(t, err)
	must.OK(t, wait.Until(t.Context(), 10*time.Millisecond, func() (bool, error) { return cluster.Status().Asleep, nil }))
	got := values(t, registry)
	for _, name := range []string{"helios_driver_has_primary", "helios_driver_member_up{n1:5432}"} {
		if value, found := got[name]; found {
			t.Errorf("%s = %v, want no value", name, value)
		}
	}
	if _, found := got["helios_driver_reads_total{n1:5432}"]; !found {
		t.Errorf("the counters are missing in %v", got)
	}
}
