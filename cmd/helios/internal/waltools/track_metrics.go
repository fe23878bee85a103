package waltools

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/heliosdb/helios/internal/tracker/standalone"
)

// trackerMetrics returns the handler of a tracker's /metrics.
func trackerMetrics(status func() standalone.Status) http.Handler {
	gauge := func(name, help string, read func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "helios_tracker_" + name, Help: help}, read)
	}
	one := map[bool]float64{true: 1}
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		gauge("source_up", "1 if the tracker gets WAL from a server.", func() float64 { return one[status().HasSource] }),
		gauge("ready", "1 if drivers get the tables of commits. It rests while none listens.", func() float64 { return one[status().Ready] }),
		gauge("listeners", "Number of drivers that listen to the tracker.", func() float64 { return float64(status().Listeners) }),
		prometheus.NewCounterFunc(
			prometheus.CounterOpts{Name: "helios_tracker_refused_total", Help: "Requests without the right token."},
			func() float64 { return float64(status().Refused) }),
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError})
}
