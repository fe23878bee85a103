// Package pq_test compares the driver helios-pq with lib/pq on real PostgreSQL servers.
package pq_test
