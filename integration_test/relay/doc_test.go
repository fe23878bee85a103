// Package relay_test tests the WAL relay with real PostgreSQL servers.
package relay_test
