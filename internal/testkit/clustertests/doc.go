// Command clustertests runs tests that start PostgreSQL servers:
//
//	go run ./internal/testkit/clustertests -race ./integration_test/driver ./server/agent
//
// These tests mostly wait, for example until a lease ends or a standby has caught up. So each test
// runs in its own process, and several run at a time. A test that hangs or panics fails alone, and
// no test depends on what another one has left in memory.
//
// Each test must declare its tier (internal/testkit/tier). Those of later tiers are not started. If
// $HELIOS_TEST_TIMES names a file, the processor time of each test is appended to it.
//
// A failed test that had started servers is run once more after all others have ended. The output
// of its first run stays in the log, and the last lines list its name. A test that started no
// server is never repeated. At most three tests are repeated. Several runs share this limit if they
// use the same file in -repeats.
package main
