package heliospgx

import (
	"context"
	"database/sql"
	"sync"

	"github.com/heliosdb/helios/internal/driver/engine"
)

// places makes the connections of a Pool count for the limit of a *sql.DB. Its methods do nothing for a nil value.
type places struct {
	db    *sql.DB
	taken sync.Map // from *engine.Conn to the unused *sql.Conn that keeps its place
}

// take waits until db has room for dc.
func (p *places) take(ctx context.Context, dc *engine.Conn) error {
	if p == nil {
		return nil
	}
	place, err := p.db.Conn(ctx)
	if err == nil {
		p.taken.Store(dc, place)
	}
	return err
}

// free is the counterpart of take.
func (p *places) free(dc *engine.Conn) {
	if p == nil {
		return
	}
	if place, ok := p.taken.LoadAndDelete(dc); ok {
		place.(*sql.Conn).Close() //nolint:errcheck,forcetypeassert // it was not used
	}
}
