package offload_test

import (
	"database/sql"
	"maps"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestReadsOnThePrimaryAreCountedByReason(t *testing.T) {
	inTx := func(s *stage.Stage, opts *sql.TxOptions) { s.SeenInTx(s.Context(), opts, (*sql.Tx).Commit) }
	for name, tt := range map[string]struct {
		params string
		do     func(s *stage.Stage)
		reason string // of the one read on the primary; "" for none
	}{
		"on a replica":            {"", func(s *stage.Stage) { s.ReadNode(s.Context(), s.DB); s.ReadNode(helios.Node(s.Context(), "n2"), s.DB) }, ""},
		"a read-only transaction": {"", func(s *stage.Stage) { inTx(s, &sql.TxOptions{ReadOnly: true}) }, ""},
		"a write and a ping":      {"", func(s *stage.Stage) { s.Exec(s.Context(), s.DB, stage.Insert); s.DB.Ping() }, ""},
		"a hint":                  {"", func(s *stage.Stage) { s.ReadNode(helios.Primary(s.Context()), s.DB) }, "requested"},
		"a named primary":         {"", func(s *stage.Stage) { s.ReadNode(helios.Node(s.Context(), "n1"), s.DB) }, "requested"},
		"a strong read":           {"&consistency=strong", func(s *stage.Stage) { s.ReadNode(s.Context(), s.DB) }, "requested"},
		"a transaction":           {"", func(s *stage.Stage) { inTx(s, nil) }, "transaction"},
		"a query to the server":   {"", func(s *stage.Stage) { s.Exec(s.Context(), s.DB, "SHOW statement_timeout") }, "statement"},
		"state on the server": {"", func(s *stage.Stage) {
			conn := s.Session()
			defer s.Finish(conn)
			s.Exec(s.Context(), conn, "SET work_mem = '1MB'")
			s.ReadNode(s.Context(), conn)
		}, "transaction"},
		"a write without a position": {"&lsn=lazy", func(s *stage.Stage) {
			s.Exec(s.Context(), s.DB, stage.Insert)
			s.ReadNode(s.Context(), s.DB)
		}, "unknown_position"},
		"a replica that is behind": {"", func(s *stage.Stage) {
			s.Node(2).StopReplay()
			ctx := s.NewSession()
			s.Exec(ctx, s.DB, stage.Insert)
			s.ReadNode(ctx, s.DB)
		}, "behind"},
		"a replica that is down": {"", func(s *stage.Stage) {
			s.Node(2).Kill()
			s.NodeSet().ProbeAll()
			s.Pass(5 * stage.Trip)
			s.ReadNode(s.Context(), s.DB)
		}, "no_replica"},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare+tt.params, func(s *stage.Stage) {
				want := s.Driver.Stats().PrimaryReads
				if tt.do(s); tt.reason != "" {
					want[tt.reason]++
				}
				if got := s.Driver.Stats().PrimaryReads; !maps.Equal(got, want) {
					s.Errorf("PrimaryReads = %v, want %v", got, want)
				}
			})
		})
	}
}
