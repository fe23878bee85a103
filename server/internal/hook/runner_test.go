package hook

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
)

func TestCallsFollowTheRole(t *testing.T) {
	for name, tt := range map[string]struct {
		roles   []Role // one for each second; the companion stops after the last
		takes   time.Duration
		fails   int // number of calls that fail at first
		want    string
		problem bool
	}{
		"the start, each change, and the stop": {roles: []Role{Replica, Replica, Primary, None, Replica}, want: "0s replica, 2s primary, 3s none, 4s replica, 5s none"},
		"a stop that changes nothing":          {roles: []Role{Primary, None}, want: "0s primary, 1s none"},
		"a slow call skips outdated roles":     {roles: []Role{Replica, Primary, None, None, None}, takes: 2100 * time.Millisecond, want: "0s replica, 2s none"},
		"a lost role ends its call":            {roles: []Role{Primary, None}, takes: 2 * time.Second, want: "0s primary ended, 1s none ended, 2s none"},
		"the time limit":                       {roles: []Role{None, None, None, None, None}, takes: time.Hour, want: "0s none ended, 4s none ended, 5s none ended", problem: true},
		"a failed call is repeated":            {roles: []Role{Primary, Primary, Primary, Primary, Primary}, fails: 2, want: "0s primary, 1s primary, 3s primary, 5s none"},
		"a change does not wait for a repeat":  {roles: []Role{Primary, Primary, None}, fails: 3, want: "0s primary, 1s primary, 2s none, 3s none"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls []string
				began := time.Now()
				r := New("hook", 3*time.Second, slog.New(slog.DiscardHandler))
				r.execute = func(ctx context.Context, _ string, f Facts) error {
					calls = append(calls, fmt.Sprint(time.Since(began).Round(time.Second), " ", f.Role))
					select {
					case <-ctx.Done():
						calls[len(calls)-1] += " ended"
						return context.Cause(ctx)
					case <-time.After(tt.takes):
					}
					if len(calls) <= tt.fails {
						return errors.New("exit status 1")
					}
					return nil
				}
				var role atomic.Value
				role.Store(tt.roles[0])
				ctx, stop := context.WithCancel(t.Context())
				var running sync.WaitGroup
				running.Go(func() { r.Run(ctx, func() Facts { return Facts{Node: "n1", Role: role.Load().(Role)} }) })
				time.Sleep(time.Millisecond) // between two looks
				for _, now := range tt.roles {
					role.Store(now)
					time.Sleep(time.Second)
				}
				stop()
				running.Wait()
				if got := strings.Join(calls, ", "); got != tt.want || (r.Problems() != nil) != tt.problem {
					t.Errorf("calls = %q with problems %v, want %q with a problem: %t", got, r.Problems(), tt.want, tt.problem)
				}
			})
		})
	}
}

func TestOnlyAReadyPrimaryWithALeaseHasThatRole(t *testing.T) {
	for name, tt := range map[string]struct {
		primary  string
		phase    failover.Phase
		postgres failover.ServerState
		standby  bool
		lease    time.Duration
		want     Facts
	}{
		"primary":         {"n1", failover.PhaseReady, failover.ServerUp, false, 1, Facts{"n1", Primary, "n1", "db1:5432", 7}},
		"without a lease": {"n1", failover.PhaseReady, failover.ServerUp, false, 0, Facts{"n1", None, "n1", "db1:5432", 7}},
		"down":            {"n1", failover.PhaseReady, failover.ServerDown, false, 1, Facts{"n1", None, "n1", "db1:5432", 7}},
		"replaced":        {"n2", failover.PhaseReady, failover.ServerUp, false, 1, Facts{"n1", None, "n2", "db2:5432", 7}},
		"only elected":    {"n1", failover.PhaseElected, failover.ServerUp, false, 1, Facts{Node: "n1", Role: None}},
		"replica":         {"n2", failover.PhaseReady, failover.ServerUp, true, 0, Facts{"n1", Replica, "n2", "db2:5432", 7}},
		"diverged":        {"n2", failover.PhaseReady, failover.ServerDiverged, true, 0, Facts{"n1", None, "n2", "db2:5432", 7}},
		"witness":         {"n2", failover.PhaseReady, failover.ServerNone, true, 0, Facts{"n1", Witness, "n2", "db2:5432", 7}},
	} {
		s := &failover.State{Epoch: 7, Phase: tt.phase, Primary: tt.primary, Members: []failover.Member{{Name: "n1", Postgres: "db1:5432"}, {Name: "n2", Postgres: "db2:5432"}}}
		if got := FactsOf(s, failover.Report{Node: "n1", Postgres: tt.postgres, Primary: !tt.standby}, tt.lease); got != tt.want {
			t.Errorf("%s: FactsOf = %+v, want %+v", name, got, tt.want)
		}
	}
}
