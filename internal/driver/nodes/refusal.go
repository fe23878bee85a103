package nodes

import (
	"errors"
	"time"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/pool"
)

// A refusal is the reason why a replica that answers probes gives the pool no connection. Examples
// are a function of Config.AfterConnect that writes, a password that the replica has not
// replayed yet, and a balancer that prefers other servers. It is immutable.
type refusal struct {
	err      error
	until    time.Time // reads avoid the replica until this time
	failures int       // pauses in a row
}

// Refuses is called if a read has got no connection to the replica. It reports whether err is a
// refusal, and not a failure of the node or the network. Reads then avoid the replica for a time that
// grows with each refusal.
func (n *Node) Refuses(err error) bool {
	dial, ok := errors.AsType[*pool.DialError](err)
	if _, own := errors.AsType[*beforeConnectError](err); !ok || own {
		return false
	}
	byDriver := errors.Is(err, errUnwanted) || (n.astray.Load() && errors.Is(err, front.ErrOtherServer))
	if !byDriver && (!isAnswer(dial.Err) || pool.Counts(dial.Err)) {
		return false
	}
	if n.fitness.refuses(dial, time.Now()) {
		n.set.cfg.Log.Warn("replica gives no connection: reads avoid it", "node", n.name, "error", dial.Err)
	}
	return true
}

// Refusal returns the error for which Refuses has last returned true. It returns nil if a connection was
// made since, or if reads use older connections again.
func (n *Node) Refusal() error {
	if r := n.fitness.refusal.Load(); r != nil && (time.Now().Before(r.until) || n.Conns().Open == 0) {
		return r.err
	}
	return nil
}
