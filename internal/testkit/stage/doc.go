// Package stage runs the whole driver against scripted servers, in the fake time of testing/synctest.
//
// A test that uses it is a story. It is in the package that it is about, as an external test, because
// this package imports the driver. [Play] opens a *sql.DB on a cluster of package pgfake, and [Confer]
// adds the companions of package watchfake.
//
//	stage.go       opening and closing
//	council.go     a stage with companions
//	statements.go  the statements that the nodes answer, and how a story runs them
//	sessions.go    sessions, and the ways in which they read
//	faults.go      what happens to the servers
//	log.go         what the servers have received
//	checks.go      checks of results, times and round trips
//	inside.go      the parts of the driver below package helios
//
// # Invariants
//
//   - Only round trips take time, each exactly [Trip].
//   - A story fails if the driver leaves a connection or a goroutine after it was closed.
//
// Only tests may import this package. A helper that the stories of only one package need belongs to them.
package stage
