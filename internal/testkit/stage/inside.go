package stage

import (
	"context"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
)

// Times of package nodes that the stories depend on.
const (
	HoldOff        = 250 * time.Millisecond
	LongestRest    = 50 * time.Millisecond
	Recent         = 25 * time.Millisecond
	companionDelay = 8 * time.Second
)

// Engine returns the inside of the cluster of the driver.
func (s *Stage) Engine() *engine.Cluster { return (*engine.Cluster)(s.Driver) }

// NodeSet returns the nodes as the driver knows them.
func (s *Stage) NodeSet() *nodes.Set { return s.Engine().Nodes() }

// Ledger returns the ledger of the driver.
func (s *Stage) Ledger() *ledger.Ledger { return s.Engine().Ledger() }

// Failures returns the number of connections to a node that failed.
func (s *Stage) Failures(node string) uint64 {
	return s.NodeSet().Routes().Node(node).Counts().Failures
}

// StateOf returns the inside of a session.
func StateOf(s *helios.Session) *session.State { return (*session.State)(s) }

// TokenOf returns the token of the session in ctx.
func TokenOf(ctx context.Context) helios.Token {
	return helios.Token(engine.OptionsOf(ctx).Session.Token())
}

// JustAsked makes c behave as if a write had just asked for its WAL position.
func JustAsked(c *helios.Cluster) {
	(*engine.Cluster)(c).Ledger().WriteAsksPosition(new(session.State))
}
