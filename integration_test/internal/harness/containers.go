//go:build containers

package harness

// Registers the servers for HELIOS_TEST_POSTGRES=docker. Their client library takes longer to
// compile than all other tests together, so it needs a build tag.
import _ "github.com/heliosdb/helios/integration_test/internal/container"
