// Package harness has what the integration tests of the driver, the companion and the relay share.
// A helper that only one of these packages needs belongs in that package.
//
// Every test has a cluster to itself (see internal/lab/pgtest) and checks both sides: the results
// that a program got, and the rows that the servers have. No test sleeps for a fixed time: each
// waits for a condition, with a deadline. With -short the long tests execute fewer statements.
//
//	go test -race ./integration_test/driver
//	HELIOS_TEST_TLS=1 go test -race ./integration_test/driver
//	HELIOS_TEST_POSTGRES=docker go test -tags=containers ./integration_test/driver
//
// Paths are relative to the folder of the tests, which is two levels below the repository's root.
package harness
