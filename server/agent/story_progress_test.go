package agent

import (
	"context"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A seal that is over before the scan begins stands for a scan that takes longer than every seal.
func TestTheScanOfACrashedPrimaryOutlastsItsSeal(t *testing.T) {
	tier.CI(t)
	m, n1 := foundOne(t)
	n1.exec("CREATE TABLE t AS SELECT generate_series(1, 100000)")
	written := n1.lsn("pg_current_wal_flush_lsn()")
	n1.halt()
	n1.end()
	epoch := m.fence()
	n1.start(m)
	over, cancel := context.WithCancel(t.Context())
	cancel()
	await(t, "a scan to end", func() bool {
		if scan := n1.pg.Scan(); !scan.MovedAt.IsZero() {
			return !scan.Active && scan.Done > 4<<20
		}
		n1.Seal(over, epoch)
		return false
	})
	var sealed failover.Sealed
	await(t, "the position", func() bool {
		sealed = n1.Seal(pgtest.Context(t), epoch).Sealed
		return sealed.Err == ""
	})
	if sealed.Position.LSN < written {
		t.Errorf("the sealed position is %v, want at least %v", sealed.Position, written)
	}
}
