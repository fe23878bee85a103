// Package driver_test checks what a program sees through the driver while the nodes of real PostgreSQL
// clusters lag, crash, hang, come back or are removed. Each file has one subject.
package driver_test

import (
	"os"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
