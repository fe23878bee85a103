package server

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/server/api"
)

func TestTheDryRunOfASwitchoverAgreesWithTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		n3 := c.members["n3"].node
		n3.mu.Lock()
		n3.staysDown = true
		n3.mu.Unlock()
		n3.crash()
		time.Sleep(5 * time.Second)
		epoch := c.members["n1"].State().Epoch
		for _, tt := range []struct{ to, want string }{{"", "promote n2,"}, {"n3", "PostgreSQL of n3 is down"}, {"n1", "is the primary already"}} {
			steps, err := c.members["n2"].Plan(t.Context(), api.Order{Switchover: &api.Switchover{To: tt.to}})
			if got := fmt.Sprint(steps, err); !strings.Contains(got, tt.want) {
				t.Errorf("the dry run for %q = %s, want %q", tt.to, got, tt.want)
			}
		}
		time.Sleep(5 * time.Second)
		if now := c.members["n1"].State(); now.Epoch != epoch || now.Switchover != nil || now.Cancelled != "" {
			t.Errorf("the dry runs have changed the state to %+v", now)
		}
		if err := c.order("n2", api.Order{Switchover: &api.Switchover{To: "n3"}}); err == nil || !strings.Contains(err.Error(), "PostgreSQL of n3 is down") {
			t.Errorf("the order = %v, want the reason of the dry run", err)
		}
	})
}
