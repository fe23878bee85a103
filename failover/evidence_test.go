package failover

import (
	"strings"
	"testing"
)

// Each row continues a cluster in semisync whose standbys have shown their WAL up to 0/5000. Its
// inputs are those of TestStories.
func TestElectionsFollowTheEvidence(t *testing.T) {
	const begin = "cluster n1 n2 n3 mode=semisync; leads n2; auto commit; alive n1 n2 n3; n2 standby shows major=15; n3 standby shows major=15; wait 3s; "
	const crash = "silent n1; wait 2100ms; "
	for name, tt := range map[string]struct{ inputs, want, never string }{
		"a primary from a snapshot": {
			"n1 down gives; sealed n1 1:4000 replay=0; wait 3s",
			"n1: it has WAL up to 1:0/4000, but has written up to 1:0/5000", "propose elect",
		},
		"a primary that lacks a mark, whatever its position": {
			"n1 primary lsn=9000 lacks; sealed n1 1:9000; sealed n2 1:5000; sealed n3 1:5000",
			"propose elect n2 in epoch 2: n2 is at 1:0/5000; of n2 at 1:0/5000, n3 at 1:0/5000", "lease 2s",
		},
		"a primary that was restored to a point in time": {
			"n1 primary tli=2", "propose fence 2: n1 is on timeline 2, not on 1", "lease 2s",
		},
		"a stopped primary, while a standby's WAL is still being read": {
			"n2 down reading; n1 down gives; sealed n1 1:5000 replay=0; wait 5s; n2 down reading=done",
			"+5s propose elect n1", "ms propose elect",
		},
		"a standby on a foreign timeline": {
			crash + "sealed n2 1:5000; sealed n3 2:4800; wait 3s",
			"n3: it is on a timeline 2 that the cluster never began; waiting for n1", "propose elect",
		},
		"a standby that was started as a primary": {
			crash + "n3 primary lsn=9000; sealed n2 1:5000; sealed n3 1:9000; wait 3s",
			"n3: it was started as a primary without an election", "propose elect",
		},
		"a standby has lost WAL that no other one has": {
			"n3 standby lsn=6000 shows; " + crash + "sealed n2 1:5000; sealed n3 1:4000; wait 3s",
			"n3: it has lost WAL that it had replayed", "propose elect",
		},
		"a standby has lost WAL that another one has": {
			crash + "sealed n2 1:5000; sealed n3 1:4000", "propose elect n2", "lost WAL",
		},
		"standbys with different WAL on one timeline": {
			crash + "sealed n2 1:5000; sealed n3 1:5000; promoted err it lacks WAL of n3; sealed n2 1:5000; sealed n3 1:5000; wait 3s",
			"choose one with helios failover --force NODE", "in epoch 3",
		},
		"an upgraded primary": {
			"n1 down gives system=8 major=17; sealed n2 1:5000; sealed n3 1:5000; wait 3s",
			"its data was upgraded from PostgreSQL 15 to 17", "propose elect",
		},
		"an upgraded primary, and a forced failover": {
			"n1 down gives system=8 major=17; forced n2 go back; sealed n2 1:5000; wait 3s", "propose elect n2", "elect n1",
		},
		"a primary with a new, empty database": {
			"n1 primary gives system=8 major=15; sealed n1 1:9000; sealed n2 1:5000; sealed n3 1:5000", "propose elect n2", "fetches",
		},
		"an order without force waits for enough standbys": {
			"pause; " + crash + "ordered n3; sealed n3 1:5000; wait 3s", "too few standbys were sealed", "propose elect",
		},
		"an order without force elects its target": {
			"pause; " + crash + "ordered n3; sealed n2 1:5100 relayed; sealed n3 1:5000",
			"propose elect n3 in epoch 2: n3 is at 1:0/5000, and first fetches WAL up to 1:0/5100", "forced",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := &stage{t: t, file: name}
			for line := range strings.SplitSeq(begin+"mark; "+tt.inputs, "; ") {
				if line == "mark" {
					s.sceneStart, s.records = s.now, nil
					continue
				}
				s.do(line)
			}
			if got := strings.Join(s.records, ""); !strings.Contains(got, tt.want) || strings.Contains(got, tt.never) {
				t.Errorf("after %s the engine did\n%swant %q, and never %q", tt.inputs, got, tt.want, tt.never)
			}
		})
	}
}
