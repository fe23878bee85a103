// Package bench is helios bench. It measures the driver next to pgx, and the WAL relay next to
// PostgreSQL.
package bench
