package engine_test

import (
	"testing"
	"time"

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

// While no probe is answered, statements go to the last known primary. After a write with lsn=lazy, a read asks it for its position.
func TestAReadLeavesAPrimaryThatIsInRecovery(t *testing.T) {
	stage.Play(t, 2, "lsn=lazy", func(s *stage.Stage) {
		const probes = "SELECT pg_catalog.pg_is_in_recovery(), CASE WHEN NOT*"
		ctx := helios.Primary(s.NewSession())
		s.Exec(ctx, s.DB, stage.Insert)
		s.Node(1).Inject(probes, 0, stage.Cut)
		defer stage.Later(5*time.Second, s.Node(2).Inject(probes, 0, stage.Cut))()
		s.Pass(3 * time.Second)
		s.Promote(s.Node(2))
		s.Node(1).Follow(s.Node(2))
		wantRead(ctx, s, s.DB, "the read", "n2")
	})
}
