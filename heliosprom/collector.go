package heliosprom

import (
	"database/sql"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/heliosdb/helios"
)

// NewCollector returns a collector with the metrics of the cluster of db:
//
//	prometheus.MustRegister(heliosprom.NewCollector(db))
//
// db must have been opened with the driver helios, directly or below a wrapping driver, see
// [helios.ClusterOf]. Otherwise the registration fails. Every metric has the label database. If a
// program opens one database twice, register each of the collectors with a further label, see
// [prometheus.WrapRegistererWith]. All collectors of a registry need this label, with different values:
//
//	prometheus.WrapRegistererWith(prometheus.Labels{"handle": "web"}, registry).MustRegister(heliosprom.NewCollector(web))
//	prometheus.WrapRegistererWith(prometheus.Labels{"handle": "jobs"}, registry).MustRegister(heliosprom.NewCollector(jobs))
func NewCollector(db *sql.DB) prometheus.Collector {
	cluster, err := helios.ClusterOf(db)
	if err != nil {
		return invalid{err}
	}
	c := &collector{cluster: cluster}
	labels := prometheus.Labels{"database": cluster.Status().Database}
	for _, m := range clusterMetrics {
		c.ofCluster = append(c.ofCluster, m.desc(labels))
	}
	for _, m := range memberMetrics {
		c.ofMember = append(c.ofMember, m.desc(labels, "member"))
	}
	c.primaryReads = primaryReads.desc(labels, "reason")
	c.trackerState = trackerState.desc(labels, "state")
	return c
}

// invalid is the collector for a *sql.DB of another driver. A registry refuses it.
type invalid struct{ err error }

// Describe implements prometheus.Collector.
func (i invalid) Describe(to chan<- *prometheus.Desc) { to <- prometheus.NewInvalidDesc(i.err) }

// Collect implements prometheus.Collector.
func (i invalid) Collect(to chan<- prometheus.Metric) {
	to <- prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(i.err), i.err)
}

// A collector reads the status of a cluster at each scrape.
type collector struct {
	cluster   *helios.Cluster
	ofCluster []*prometheus.Desc // in the order of clusterMetrics
	ofMember  []*prometheus.Desc // in the order of memberMetrics

	primaryReads, trackerState *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(to chan<- *prometheus.Desc) {
	for _, descs := range [][]*prometheus.Desc{c.ofCluster, c.ofMember} {
		for _, desc := range descs {
			to <- desc
		}
	}
	to <- c.primaryReads
	to <- c.trackerState
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(to chan<- prometheus.Metric) {
	now := snapshot{c.cluster.Status(), c.cluster.Stats()}
	for i, m := range clusterMetrics {
		m.send(to, c.ofCluster[i], &now)
	}
	for reason, n := range now.stats.PrimaryReads {
		primaryReads.send(to, c.primaryReads, n, reason)
	}
	if t := now.status.Tracker; t != nil {
		trackerState.send(to, c.trackerState, true, t.State)
	}
	for n := range now.status.Nodes {
		node := &now.status.Nodes[n]
		for i, m := range memberMetrics {
			if now.status.Asleep && m.name == "member_up" { // it is not known, and 0 would raise an alert
				continue
			}
			m.send(to, c.ofMember[i], node, node.Name)
		}
	}
}

// A metric is a value that is read from a T, the description of a cluster or of a node.
type metric[T any] struct {
	name, help string
	read       func(T) float64
	known      func(T) bool // reports whether the T has a value; nil for a metric that always has one
	counts     bool         // the value is a counter
}

func (m *metric[T]) desc(labels prometheus.Labels, variable ...string) *prometheus.Desc {
	return prometheus.NewDesc("helios_driver_"+m.name, m.help, variable, labels)
}

// send reads the value from a T and sends it, if the T has one.
func (m *metric[T]) send(to chan<- prometheus.Metric, desc *prometheus.Desc, from T, labels ...string) {
	if m.known != nil && !m.known(from) {
		return
	}
	kind := prometheus.GaugeValue
	if m.counts {
		kind = prometheus.CounterValue
	}
	to <- prometheus.MustNewConstMetric(desc, kind, m.read(from), labels...)
}
