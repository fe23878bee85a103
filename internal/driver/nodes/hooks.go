package nodes

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Hooks are functions for the connections of the pools. Each may be nil.
type Hooks struct {
	// WrapTracer returns the tracer for a new connection. It gets that of the application, or nil.
	WrapTracer func(pgx.QueryTracer) pgx.QueryTracer

	// The functions of helios.WithPrepareConn, WithAfterRelease and WithBeforeClose.
	PrepareConn  func(context.Context, *pgx.Conn) (bool, error)
	AfterRelease func(*pgx.Conn) bool
	BeforeClose  func(*pgx.Conn)
}

func (h *Hooks) trace(config *pgx.ConnConfig) {
	if h.WrapTracer != nil {
		config.Tracer = h.WrapTracer(config.Tracer)
	}
}
