package session

import (
	"testing"

	"github.com/heliosdb/helios/wal"
)

func TestOnlyTheOneReplicaThatHasShownAPositionIsNamed(t *testing.T) {
	type read struct {
		lsn        wal.LSN
		generation uint64
	}
	for name, tt := range map[string]struct {
		reads []read
		want  uint64 // for position 17
	}{
		"one replica":                         {[]read{{17, 1}, {17, 1}}, 1},
		"two replicas at the same time":       {[]read{{17, 1}, {17, 2}, {17, 1}}, 0},
		"an older position of another":        {[]read{{9, 2}, {17, 1}, {9, 2}, {16, 2}}, 1},
		"a newer position":                    {[]read{{17, 1}, {25, 1}}, 0},
		"a token before a read that it joins": {[]read{{17, 0}, {17, 1}}, 0},
	} {
		var s State
		for _, r := range tt.reads {
			s.SawOn(Token{Timeline: 1, LSN: r.lsn}, r.generation)
		}
		if got := s.Clone().ShownBy(wal.Position{Timeline: 1, LSN: 17}); got != tt.want {
			t.Errorf("%s: ShownBy = %d, want %d", name, got, tt.want)
		}
		if got := s.ShownBy(wal.Position{Timeline: 2, LSN: 17}); got != 0 {
			t.Errorf("%s: ShownBy on another timeline = %d, want 0", name, got)
		}
	}
}
