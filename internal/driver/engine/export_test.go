package engine

import (
	"context"
)

// Names for the tests in package engine_test, which use the driver through package helios.
var (
	ErrBusy         = errBusy
	ErrEmptyOption  = errEmptyOption
	ErrHidden       = errHidden
	ErrWritesOnHold = errWritesOnHold
)

const (
	LastRetryPause  = lastRetryPause
	MaxTxAttempts   = maxTxAttempts
	SerializableFor = serializableFor
	ShortWait       = shortWait
)

func (c *Cluster) SchemaVersion() uint64 { return c.catalog.Version() }

// Decider returns a function that chooses a node for sql, and reports whether it is a replica.
func (c *Cluster) Decider(sql string) (decide func() (replica bool, err error), err error) {
	dc := &Conn{cluster: c}
	var q query
	var p place
	return func() (bool, error) {
		_, err := c.chooser.decide(c.nodes.Routes(), &q, &tries{}, &p)
		return p.replica, err
	}, dc.newQuery(context.Background(), &q, sql, nil)
}
