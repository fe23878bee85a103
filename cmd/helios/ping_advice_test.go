package main

import (
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestPingNamesOneStepThatCanWork(t *testing.T) {
	tier.Quick(t)
	const global = "consistency=global"
	helps := &helios.TrackerStatus{State: "ok", Address: "db1:7102"}
	refuses := &helios.TrackerStatus{State: "token", Reason: "it refuses the token", Remedy: "copy its token"}
	for name, tt := range map[string]struct {
		keys       string
		change     func(*setUp)
		next, says string
	}{
		"the default level":    {"", func(*setUp) {}, "which only helios-pq has by default. Then set catch_up=20ms", "primary answers most reads"},
		"one server":           {global, func(s *setUp) { s.replicas = 0 }, "add a replica", "every read"},
		"only the primary":     {global + "&target_session_attrs=read-write", func(*setUp) {}, "remove target_session_attrs", "excludes"},
		"an ordinary role":     {global, func(s *setUp) { s.lag = 30 * time.Millisecond }, "set catch_up=100ms", "On servers of your own"},
		"a role that streams":  {global, func(s *setUp) { s.mayStream = true }, "run a tracker", "names none"},
		"a cloud":              {global, func(s *setUp) { s.mayStream, s.cloud = true, "Azure" }, "set catch_up=20ms", "none is possible, because Azure"},
		"no WAL functions":     {global, func(s *setUp) { s.hasWAL, s.tracker = false, refuses }, "set catch_up=20ms", "refuses"},
		"a short catch_up":     {global + "&catch_up=5ms", func(s *setUp) { s.lag = 20 * time.Millisecond }, "set catch_up=50ms", "most reads"},
		"enough catch_up":      {global + "&catch_up=50ms", func(s *setUp) { s.lag = 20 * time.Millisecond }, "", "reads wait for a replica"},
		"a replica far behind": {global, func(s *setUp) { s.lag = time.Minute }, "why the replicas are 1m0s", ""},
		"just started":         {global, func(s *setUp) { s.lag, s.unproven = time.Second, true }, "commit a write", "after its start"},
		"a tracker":            {global, func(s *setUp) { s.tracker = helps }, "", "the tracker at db1:7102 helps"},
		"a hot table":          {global, func(s *setUp) { s.tracker, s.lag = helps, 20*time.Millisecond }, "", "all the time, set catch_up=50ms"},
		"a wrong token":        {global + "&catch_up=1s", func(s *setUp) { s.tracker = refuses }, "copy its token", "token: it refuses the token"},
		"a pooler":             {global + "&catch_up=1s", func(s *setUp) { s.question = offload.PositionByStatement }, "", "more than a read of one row"},
	} {
		cfg, err := helios.ParseDSN("helios://app@db1,db2/shop?" + tt.keys)
		must.OK(t, err)
		s := &setUp{cfg: cfg, replicas: 1, hasWAL: true, asked: offload.Sum{Calls: 1}}
		tt.change(s)
		if a := s.answer(); !strings.Contains(a.Next, tt.next) || (a.Next == "") != (tt.next == "") || !strings.Contains(a.text(), tt.says) {
			t.Errorf("%s: want the step %q, and %q in:%s", name, tt.next, tt.says, a.text())
		}
	}
}
