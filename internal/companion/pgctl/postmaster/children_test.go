package postmaster

import (
	"testing"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestTitlesTellWhatAProcessIs(t *testing.T) {
	tier.Quick(t)
	for _, tt := range []struct {
		cmdline               string
		state                 byte
		client, waits, starts bool
	}{
		{"postgres: startup recovering 000000010000000000000003\x00\x00", 'R', false, false, true},
		{"postgres: 15/main: startup \x00", 'S', false, false, true},
		{"postgres: startup shop [local] idle", 'S', true, false, false},
		{"postgres: n1: app shop 10.0.0.1(4711) idle waiting for 0/3000148\x00", 'S', true, true, false},
		{"postgres: app shop ::1(4711) COMMIT waiting for 1A/03000148", 'S', true, true, false},
		{"postgres: app shop ::1(4711) COMMIT waiting for 0/3000148", 'T', true, false, false}, // it has not seen its signals
		{"postgres: app shop [local] UPDATE waiting", 'S', true, false, false},
		{"postgres: walsender postgres [local] streaming 0/3000148", 'S', true, false, false},
		{"postgres: checkpointer ", 'S', false, false, false},
	} {
		title, ok := parseTitle(tt.cmdline)
		c := Child{Stat: Stat{state: tt.state}, Title: title}
		if !ok || c.HasClient() != tt.client || c.AwaitsStandby() != tt.waits || c.Is("startup") != tt.starts {
			t.Errorf("%q in state %c: parsed %v, client %v, waits %v, startup %v; want true, %v, %v, %v",
				tt.cmdline, tt.state, ok, c.HasClient(), c.AwaitsStandby(), c.Is("startup"), tt.client, tt.waits, tt.starts)
		}
	}
	if title, ok := parseTitle("/usr/bin/postgres\x00-D\x00data"); ok {
		t.Errorf("parseTitle of a process that was just forked = %q, want none", title)
	}
}
