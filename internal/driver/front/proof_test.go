package front_test

import (
	"testing"

	"github.com/heliosdb/helios/internal/driver/front"
)

func TestRewriteUsesOnlyWhatAProofPermits(t *testing.T) {
	const (
		replay = "pg_catalog.pg_last_wal_replay_lsn()"
		insert = "pg_catalog.pg_current_wal_insert_lsn()"
		xmin   = "(pg_catalog.pg_snapshot_xmin(pg_catalog.pg_current_snapshot())::pg_catalog.text::bigint * 8192 + 256)"
		xmax   = "(pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::pg_catalog.text::bigint * 8192 + 256)"
	)
	for name, tt := range map[string]struct {
		proof     front.Proof
		upper     bool
		sql, want string
	}{
		"WAL functions stay":        {front.ByWAL, false, replay, replay},
		"lower bound of a replica":  {front.ByXID, false, replay, xmin},
		"upper bound of a replica":  {front.ByXID, true, replay, xmax},
		"position of the primary":   {front.ByXID, false, insert, "CASE WHEN NOT pg_catalog.pg_is_in_recovery() THEN " + xmax + " END"},
		"timeline of the primary":   {front.ByXID, false, "pg_catalog.pg_walfile_name(" + insert + ")", "'7FFFFFFF'::pg_catalog.text"},
		"received WAL":              {front.ByXID, false, "pg_catalog.pg_last_wal_receive_lsn()", "NULL::bigint"},
		"unknown position":          {front.NoProof, false, replay, "(NULL::bigint::pg_catalog.text::bigint * 8192 + 256)"},
		"unknown snapshot":          {front.NoProof, false, "pg_catalog.pg_current_snapshot()", "NULL"},
		"any call may have written": {front.NoProof, false, "pg_catalog.pg_current_xact_id_if_assigned()", "1::bigint"},
	} {
		if got := tt.proof.Rewrite("SELECT "+tt.sql, tt.upper); got != "SELECT "+tt.want {
			t.Errorf("%s: Rewrite(%s) with proof %v = %s, want SELECT %s", name, tt.sql, tt.proof, got, tt.want)
		}
	}
}

func TestPositionOfATransactionIsThatOfTheRewrittenQuery(t *testing.T) {
	for _, xid := range []uint64{0, 3, 2048, 1 << 32} {
		if got, want := front.Position(xid), xid*8192+256; uint64(got) != want {
			t.Errorf("Position(%d) = %d, want %d", xid, uint64(got), want)
		}
	}
}
