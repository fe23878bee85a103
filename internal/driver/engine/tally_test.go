package engine_test

import (
	"database/sql"
	"maps"
	"testing"

	"github.com/heliosdb/helios"
)

func TestReadsOnThePrimaryAreCountedByReason(t *testing.T) {
	inTx := func(s *stage, opts *sql.TxOptions) { s.seenInTx(s.Context(), opts, (*sql.Tx).Commit) }
	for name, tt := range map[string]struct {
		params string
		do     func(s *stage)
		reason string // of the one read on the primary; "" for none
	}{
		"on a replica":             {"", func(s *stage) { s.node(s.Context(), s.db); s.node(helios.Node(s.Context(), "n2"), s.db) }, ""},
		"a read-only transaction":  {"", func(s *stage) { inTx(s, &sql.TxOptions{ReadOnly: true}) }, ""},
		"a write and a ping":       {"", func(s *stage) { s.exec(s.Context(), s.db, insert); s.db.Ping() }, ""},
		"a hint":                   {"", func(s *stage) { s.node(helios.Primary(s.Context()), s.db) }, "requested"},
		"a named primary":          {"", func(s *stage) { s.node(helios.Node(s.Context(), "n1"), s.db) }, "requested"},
		"a strong read":            {"&consistency=strong", func(s *stage) { s.node(s.Context(), s.db) }, "requested"},
		"a transaction":            {"", func(s *stage) { inTx(s, nil) }, "transaction"},
		"a question to the server": {"", func(s *stage) { s.exec(s.Context(), s.db, "SHOW statement_timeout") }, "statement"},
		"state on the server": {"", func(s *stage) {
			conn := s.session()
			defer s.finish(conn)
			s.exec(s.Context(), conn, "SET work_mem = '1MB'")
			s.node(s.Context(), conn)
		}, "transaction"},
		"a write without a position": {"&lsn=lazy", func(s *stage) {
			s.exec(s.Context(), s.db, insert)
			s.node(s.Context(), s.db)
		}, "unknown_position"},
		"a replica that is behind": {"", func(s *stage) {
			s.Node(2).StopReplay()
			ctx := s.newSession()
			s.exec(ctx, s.db, insert)
			s.node(ctx, s.db)
		}, "behind"},
		"a replica that is down": {"", func(s *stage) {
			s.Node(2).Kill()
			s.nodes().ProbeAll()
			s.pass(5 * trip)
			s.node(s.Context(), s.db)
		}, "no_replica"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, rare+tt.params, func(s *stage) {
				want := s.cluster.Stats().PrimaryReads
				if tt.do(s); tt.reason != "" {
					want[tt.reason]++
				}
				if got := s.cluster.Stats().PrimaryReads; !maps.Equal(got, want) {
					s.Errorf("PrimaryReads = %v, want %v", got, want)
				}
			})
		})
	}
}
