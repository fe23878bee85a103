package engine

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
)

// preparedNames has the statements that the function of WithAfterConnect has prepared. pgx accepts their names
// instead of SQL. The driver executes their texts. It is safe for concurrent use.
type preparedNames struct {
	mu    sync.Mutex                        // held by writers
	texts atomic.Pointer[map[string]string] // by name; nil until the function has succeeded
}

// record returns a function that calls afterConnect and notes what it has prepared.
func (p *preparedNames) record(afterConnect func(context.Context, *pgx.Conn) error) func(context.Context, *pgx.Conn) error {
	return func(ctx context.Context, conn *pgx.Conn) error {
		names, data := map[string]string{}, conn.PgConn().CustomData()
		data[namesKey] = names
		defer delete(data, namesKey)
		if err := afterConnect(ctx, conn); err != nil {
			return err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if old := p.texts.Load(); old != nil {
			maps.Copy(names, *old)
		}
		p.texts.Store(&names)
		return nil
	}
}
