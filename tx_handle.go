package helios

import "database/sql"

// A txHandle implements driver.Tx. When the transaction has ended, the Conn reuses its tx. The handle
// therefore drops the tx, so that a late Commit or Rollback cannot end another transaction.
type txHandle struct {
	tx *tx // nil after Commit or Rollback
}

// Commit implements driver.Tx. After the end of the transaction it returns sql.ErrTxDone.
func (h *txHandle) Commit() error {
	t := h.tx
	if t == nil {
		return sql.ErrTxDone
	}
	trace := t.newTrace("COMMIT")
	err := t.tryCommit()
	trace.end(t.ctx, err)
	h.release()
	return err
}

// Rollback implements driver.Tx. It always succeeds. If the server does not answer, the driver
// closes the connection, and the server rolls the transaction back.
func (h *txHandle) Rollback() error {
	t := h.tx
	if t == nil {
		return nil
	}
	trace := t.newTrace("ROLLBACK")
	t.tryRollback()
	trace.end(t.ctx, nil)
	h.release()
	return nil
}

// release empties the ended transaction and keeps it in the Conn for reuse.
func (h *txHandle) release() {
	dc := h.tx.dc
	*h.tx = tx{}
	dc.spareTx, h.tx = h.tx, nil
}
