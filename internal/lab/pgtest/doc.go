// Package pgtest starts complete PostgreSQL clusters, a primary and its replicas, within one or two
// seconds. It can cause the events that clusters must survive: crashes, hangs, promotions, lag and
// broken connections.
//
// A test calls [New]:
//
//	c := pgtest.New(t, pgtest.Options{Replicas: 2, Proxied: true})
//	db, err := sql.Open("helios", c.DSN())
//	…
//	pgtest.OK(t, c.Kill(c.Primary()))
//	pgtest.OK(t, c.Promote(t.Context(), c.Nodes[1]))
//
// A program without a testing.T calls [Start] and [Cluster.Close].
//
// # Where the servers run
//
// $HELIOS_TEST_POSTGRES selects the provider. "local" runs PostgreSQL's programs on this machine
// (see internal/companion/pgctl). "docker" runs containers; the program must import
// integration_test/internal/container. "auto", the default, is local if PostgreSQL is installed and
// docker otherwise.
//
// With $HELIOS_TEST_TLS=1 every cluster uses TLS, as with the field TLS of [Options]. The servers
// have certificates of an authority created for the process, and accept only connections with TLS
// and SCRAM-SHA-256. The cluster's DSNs contain all parameters that clients need for TLS. A test
// works with and without TLS if it uses these DSNs and creates users with [Cluster.CreateUser].
//
// # Invariants
//
//   - The data is temporary: it may be in memory (or in $TMPDIR, if set), fsync is off, and Close
//     kills the servers.
//   - Close leaves no process, goroutine or file behind. If this process dies before Close, a
//     waiting shell removes the files. The servers end too: at once on Linux, and within a minute
//     on other systems.
//   - Clusters share nothing except the files that initdb created once, so tests can run in
//     parallel. Tests with the option Shared use the same servers, but one after the other.
package pgtest
