// Package heliosprom exports what the driver knows of a helios cluster to Prometheus: the state of each
// node, its connections, and the driver's counters. [NewCollector] is all that a program needs.
// docs/driver/telemetry.md lists the metrics.
//
// The package is a module of its own, so that the driver does not need Prometheus. It reads
// [helios.Cluster.Status] and [helios.Cluster.Stats] at each scrape, and does nothing in between.
package heliosprom
