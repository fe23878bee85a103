package failover

import (
	"testing"

	"github.com/heliosdb/helios/wal"
)

func TestRejoinChoosesTheQuickestSafeStep(t *testing.T) {
	history := wal.History{{Timeline: 2, LSN: 200}, {Timeline: 3, LSN: 300}}
	at := func(t wal.Timeline, l wal.LSN) LocalData {
		return LocalData{SystemID: 7, Position: wal.Position{Timeline: t, LSN: l}, CanRewind: true}
	}
	with := func(d LocalData, change func(*LocalData)) LocalData {
		change(&d)
		return d
	}
	for name, tt := range map[string]struct {
		local  LocalData
		target wal.Timeline
		want   RejoinStep
	}{
		"an empty directory":                      {LocalData{Empty: true}, 3, RejoinClone},
		"crashed before the fork":                 {at(2, 299), 3, RejoinStart},
		"crashed exactly at the fork":             {at(2, 300), 3, RejoinStart},
		"one byte past the fork":                  {at(2, 301), 3, RejoinRewind},
		"shut down cleanly at the fork":           {with(at(2, 300), func(d *LocalData) { d.CleanShutdown = true }), 3, RejoinStart},
		"shut down cleanly past the fork":         {with(at(2, 301), func(d *LocalData) { d.CleanShutdown = true }), 3, RejoinRewind},
		"past the fork without wal_log_hints":     {with(at(2, 301), func(d *LocalData) { d.CanRewind = false }), 3, RejoinClone},
		"two timelines back, before both forks":   {at(1, 200), 3, RejoinStart},
		"two timelines back, past the first fork": {at(1, 201), 3, RejoinRewind},
		"on the cluster's timeline":               {at(3, 5000), 3, RejoinStart},
		"a timeline without a known successor":    {at(3, 300), 5, RejoinRewind},
		"data of another cluster":                 {with(at(2, 100), func(d *LocalData) { d.SystemID = 8 }), 3, RejoinQuarantine},
		"a timeline above the cluster's":          {at(4, 400), 3, RejoinQuarantine},
		"a timeline that never was ready":         {with(at(4, 400), func(d *LocalData) { d.Foreign = true }), 3, RejoinRewind},
		"a timeline number that was used twice":   {with(at(3, 310), func(d *LocalData) { d.Foreign = true }), 3, RejoinClone},
		"a higher timeline of a forgotten epoch":  {with(at(4, 400), func(d *LocalData) { d.Foreign, d.Forgotten = true, true }), 3, RejoinQuarantine},
		"a lower timeline of a forgotten epoch":   {with(at(2, 299), func(d *LocalData) { d.Foreign, d.Forgotten = true, true }), 3, RejoinClone},
		"the same timeline with another start":    {with(at(3, 310), func(d *LocalData) { d.History = wal.History{{Timeline: 3, LSN: 290}} }), 3, RejoinClone},
		"an older timeline with another start":    {with(at(2, 250), func(d *LocalData) { d.History = wal.History{{Timeline: 2, LSN: 190}} }), 3, RejoinRewind},
		"the same history":                        {with(at(3, 310), func(d *LocalData) { d.History = history }), 3, RejoinStart},
		"the cluster's timeline is not known":     {at(2, 100), 0, RejoinQuarantine},
		"the end of the local WAL is not known":   {at(0, 0), 3, RejoinClone},
		"first timeline, without any fork":        {at(1, 100), 1, RejoinStart},
		"no history after a missed promotion":     {at(1, 100), 4, RejoinRewind},
		"a standby on a foreign timeline":         {with(at(4, 400), func(d *LocalData) { d.Standby = true }), 3, RejoinRewind},
		"a standby ahead of the primary":          {with(at(3, 400), func(d *LocalData) { d.Standby, d.Differs = true, true }), 3, RejoinQuarantine},
		"a standby with other WAL before a fork":  {with(at(2, 250), func(d *LocalData) { d.Standby, d.Differs = true, true }), 3, RejoinQuarantine},
		"a primary that continued a snapshot":     {with(at(2, 350), func(d *LocalData) { d.Differs = true }), 3, RejoinClone},
		"the same without wal_log_hints":          {with(at(3, 400), func(d *LocalData) { d.CanRewind = false }), 4, RejoinClone},
	} {
		t.Run(name, func(t *testing.T) {
			h := history
			got := Rejoin(tt.local, h, tt.target, 7)
			if got.Step != tt.want || got.Reason == "" {
				t.Errorf("Rejoin(%+v, %v, %v) = %+v, want %s with a reason", tt.local, h, tt.target, got, tt.want)
			}
		})
	}
}
