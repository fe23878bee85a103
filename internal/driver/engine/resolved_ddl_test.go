package engine_test

import (
	"testing"

	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestResolvedDDLInvalidatesPreparedStatements(t *testing.T) {
	stage.Play(t, 1, "", func(s *stage.Stage) {
		before := s.Engine().SchemaVersion()
		tx, err := s.DB.Begin()
		if err != nil {
			s.Fatal(err)
		}
		s.Exec(s.Context(), tx, "ALTER TABLE t ADD x int")
		s.Node(1).Inject("COMMIT", 1, stage.Cut)
		commit(s, tx)
		if s.Engine().SchemaVersion() == before {
			s.Error("other connections keep their prepared statements, want them to be invalid")
		}
	})
}
