package engine_test

import (
	"testing"
)

// LOCK TABLE must fail outside a transaction. In a block of the driver's own it would succeed and
// lock nothing.
func TestLockTableIsNotWrappedInATransaction(t *testing.T) {
	for _, params := range []string{"", "&lsn=lazy", "&resolve=all", "&resolve=all&lsn=lazy"} {
		play(t, 1, rare+params, func(s *stage) {
			s.exec(s.Context(), s.db, "LOCK TABLE t")
			s.wantExecuted("BEGIN")
		})
	}
}
