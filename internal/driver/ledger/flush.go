package ledger

import (
	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/wal"
)

// CompleteRecord is called if replicas lack the position lsn. The WAL writer flushes whole pages (XLogBackgroundFlush in
// xlog.c), so a flush position at the end of a page may be inside a record of an open transaction. No replica can replay
// up to there before the next commit. CompleteRecord makes such a commit in the background, once for each position.
func (l *Ledger) CompleteRecord(lsn wal.LSN) {
	if lsn == 0 || lsn%wal.PageSize != 0 || l.nodes.Proof() != front.ByWAL || l.completed.Swap(uint64(lsn)) == uint64(lsn) {
		return
	}
	l.nodes.Go(func() {
		n := l.nodes.Routes().Primary
		if n == nil {
			return
		}
		ctx, cancel := l.nodes.ProbeContext()
		defer cancel()
		conn, err := n.Own(ctx)
		if err != nil {
			return
		}
		defer n.GiveBackOwn(conn)
		// Without the privilege for messages, the commit writes no other WAL. It is then flushed only by the next round
		// of the WAL writer (RecordTransactionCommit in xact.c).
		for _, write := range []string{"pg_logical_emit_message(true, 'helios', '')", "pg_current_xact_id()"} {
			n.NewCall(conn).Text = "SELECT pg_catalog.set_config('synchronous_commit', 'local', true), pg_catalog." + write +
				" WHERE pg_catalog.pg_current_wal_flush_lsn() OPERATOR(pg_catalog.=) '" + lsn.String() + "'"
			if nodes.Exchange(ctx, conn) == nil || !conn.Idle() || conn.Broken() {
				return
			}
		}
	})
}
