package watch

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// Sessions of a role may be serializable by default. PostgreSQL refuses queries of such sessions
// on a standby.
func TestStandbyIsUpIfSessionsAreSerializableByDefault(t *testing.T) {
	tier.Quick(t)
	probing(t, 2, func(b *bench) {
		var mu sync.Mutex
		changed := map[int]bool{} // by connection; true if it names an isolation level
		b.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			mu.Lock()
			defer mu.Unlock()
			switch {
			case strings.HasPrefix(q.SQL, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"):
				changed[q.Conn] = true
				return pgfake.Reply{}, false
			case q.Node == b.Node(2) && !changed[q.Conn]:
				return pgfake.Reply{Fault: pgfake.Fail("0A000", "cannot use serializable mode in a hot standby")}, true
			default:
				return pgfake.Reply{}, false
			}
		})
		b.Node(2).Reset()
		b.view(2 * time.Second)
		if n := b.view(2 * time.Second).Nodes[1]; n.State != topology.StateUp || n.Role != topology.RoleReplica {
			b.Errorf("the standby is %v: %s", n.State, n.Reason)
		}
	})
}
