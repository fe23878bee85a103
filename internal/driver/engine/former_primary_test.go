package engine_test

import (
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// The probe still has its connection, so the node counts as up.
func TestAPrimaryThatAcceptsNoConnectionGivesErrNoPrimary(t *testing.T) {
	stage.Play(t, 2, "failover_wait=1s", func(s *stage.Stage) {
		s.Node(1).RefuseStartup(&pgfake.Error{Code: "57P03", Message: "the database system is shutting down"})
		_, err := s.DB.ExecContext(s.Context(), stage.Insert)
		s.WantError("Exec", err, helios.ErrNoPrimary)
	})
}

// After a write with lsn=lazy, a read asks the primary for its position.
func TestAReadLeavesAPrimaryThatIsInRecovery(t *testing.T) {
	stage.PlayOn(t, "13.20", 2, stage.Rare+"&lsn=lazy", func(s *stage.Stage) {
		ctx := helios.Primary(s.NewSession())
		s.Exec(ctx, s.DB, stage.Insert)
		s.Promote(s.Node(2))
		s.Node(1).Follow(s.Node(2))
		if got := s.ReadNode(ctx, s.DB); got != "n2" {
			t.Errorf("the read ran on %s, want n2", got)
		}
	})
}
