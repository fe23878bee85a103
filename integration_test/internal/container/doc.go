// Package container runs the servers of internal/lab/pgtest clusters in containers, one for
// each server, through testcontainers-go. To register the package with pgtest, a test imports it:
//
//	import _ "github.com/heliosdb/helios/integration_test/internal/container"
//
// Run the test with HELIOS_TEST_POSTGRES=docker, or auto on a machine with a Docker engine and
// without PostgreSQL. $HELIOS_TEST_IMAGE names the image; the default is postgres:17. The image
// needs a shell, a user postgres, and PostgreSQL's programs on its PATH. Its entrypoint is not
// used, so that primary and replicas are set up in the same way.
//
// The package is separate from pgtest, so that `helios demo` does not link testcontainers-go. It needs
// the build tag containers, because that library takes long to compile.
//
// # Differences from servers on this machine
//
//   - A stopped server cannot be configured.
//   - Rejoin copies the server from the primary again and never rewinds it.
package container
