// Package heliosotel reports the statements and connections of a helios cluster to OpenTelemetry.
// [Instrument] switches it on.
//
// Spans and metrics follow OpenTelemetry's stable conventions for databases and for PostgreSQL
// (https://opentelemetry.io/docs/specs/semconv/db/). docs/driver/telemetry.md lists them.
//
// The package is a module of its own, so that the driver does not need OpenTelemetry. It only
// translates what [helios.WithTracer] and [helios.Cluster.Status] report.
package heliosotel
