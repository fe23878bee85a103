package engine_test

import (
	"testing"

	"github.com/heliosdb/helios/internal/testkit/stage"
)

// LOCK TABLE must fail outside a transaction. In a block of the driver's own it would succeed and
// lock nothing.
func TestLockTableIsNotWrappedInATransaction(t *testing.T) {
	for _, params := range []string{"", "&lsn=lazy", "&resolve=all", "&resolve=all&lsn=lazy"} {
		stage.Play(t, 1, stage.Rare+params, func(s *stage.Stage) {
			s.Exec(s.Context(), s.DB, "LOCK TABLE t")
			s.WantExecuted("BEGIN")
		})
	}
}
