// Package integration tests helios with real PostgreSQL clusters, one subject in each file. The
// tests check what a program sees while nodes lag, crash, hang, come back or are removed.
//
// Every test starts its own cluster (see internal/lab/pgtest) and checks both sides: the
// results that the driver returned, and the rows that the servers have. No test sleeps for a fixed
// time: each waits for a condition, with a deadline.
//
//	go test -race ./integration_test
//	HELIOS_TEST_TLS=1 go test -race ./integration_test
//	HELIOS_TEST_POSTGRES=docker go test -tags=containers ./integration_test
//
// With -short the long tests execute fewer statements.
package integration
