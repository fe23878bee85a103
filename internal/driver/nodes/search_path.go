package nodes

import (
	"context"
	"sync/atomic"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/pool"
)

// searchPaths notices that new connections get another search_path than earlier ones, as after ALTER ROLE, or on a
// node with another configuration. A name may then mean another object on each connection.
type searchPaths struct {
	first  atomic.Pointer[string]
	differ atomic.Bool
}

// PathsDiffer reports whether two connections have begun with different values of search_path.
func (s *Set) PathsDiffer() bool { return s.searchPaths.differ.Load() }

// comparePath compares the search_path of a new connection with that of the first one. It closes conn after an error.
func (n *Node) comparePath(ctx context.Context, conn *pool.Conn) error {
	s := n.set
	if conn.Pooled() || s.cfg.PrimaryOnly || s.cfg.ReplicasOnly { // it has no session of its own, or names do not matter
		return nil
	}
	path, err := conn.SearchPath(ctx)
	if fault.IsServerError(err) && conn.Usable() {
		return nil // for example a standby, if sessions are serializable by default
	}
	if err != nil {
		conn.Close()
		return &pool.DialError{Node: n.name, Err: err}
	}
	s.searchPaths.first.CompareAndSwap(nil, &path)
	if first := *s.searchPaths.first.Load(); first != path && !s.searchPaths.differ.Swap(true) {
		s.cfg.Log.WarnContext(ctx, "connections have different values of search_path: until the program is restarted, more reads run on the primary",
			"node", n.name, "first", first, "now", path)
	}
	return nil
}
