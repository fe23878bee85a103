package nodes

import (
	"github.com/jackc/pgx/v5"
)

// Hooks are functions for the connections of the pools. Each may be nil.
type Hooks struct {
	// WrapTracer returns the tracer for a new connection. It gets that of the application, or nil.
	WrapTracer func(pgx.QueryTracer) pgx.QueryTracer
}

// trace applies WrapTracer to config.
func (h *Hooks) trace(config *pgx.ConnConfig) {
	if h.WrapTracer != nil {
		config.Tracer = h.WrapTracer(config.Tracer)
	}
}
