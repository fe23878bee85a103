package agent

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// fakeRecords are the files of a standby.
type fakeRecords struct {
	end   wal.LSN
	err   error
	reads int
}

// RecordsEndAt implements recordReader.
func (r *fakeRecords) RecordsEndAt(_ context.Context, at wal.Position) (bool, error) {
	r.reads++
	return at.LSN == r.end, r.err
}

func TestOnlyATornRecordPastTheForkIsLeftOut(t *testing.T) {
	tier.Quick(t)
	const fork = 1000
	for name, c := range map[string]struct {
		standby facts
		files   fakeRecords
		want    wal.LSN
	}{
		"a torn record":              {facts{LSN: 2000, Replay: fork}, fakeRecords{end: fork}, fork},
		"paused before a torn one":   {facts{LSN: 2000, Replay: 500, Paused: true}, fakeRecords{end: fork}, fork},
		"paused before complete one": {facts{LSN: 2000, Replay: 500, Paused: true}, fakeRecords{end: 1500}, 2000},
		"replayed past the fork":     {facts{LSN: 2000, Replay: 1500}, fakeRecords{end: fork}, 2000},
		"unreadable files":           {facts{LSN: 2000, Replay: fork}, fakeRecords{end: fork, err: errors.New("EIO")}, 2000},
		"a delayed standby":          {facts{LSN: 2000, Replay: 500, Delay: "1h"}, fakeRecords{end: fork}, 2000},
		"before the fork":            {facts{LSN: 700, Replay: 500}, fakeRecords{end: fork}, 700},
	} {
		if got := new(tornRecord).endOfRecords(t.Context(), &c.files, c.standby, fork); got.LSN != c.want {
			t.Errorf("%s: the records end at %d, want %d", name, got.LSN, c.want)
		}
	}
}

func TestFilesAreReadAgainWhenATornRecordGrows(t *testing.T) {
	tier.Quick(t)
	var torn tornRecord
	files, standby := fakeRecords{end: 1000}, facts{LSN: 2000, Replay: 500}
	torn.endOfRecords(t.Context(), &files, standby, 1000)
	torn.endOfRecords(t.Context(), &files, standby, 1000)
	files.end, standby.LSN = 2500, 2500
	if got := torn.endOfRecords(t.Context(), &files, standby, 1000); got.LSN != 2500 || files.reads != 2 {
		t.Errorf("the records end at %d after %d reads, want 2500 after 2", got.LSN, files.reads)
	}
}

func TestAReplayThatStaysAtATornRecordIsStuck(t *testing.T) {
	tier.Quick(t)
	for name, c := range map[string]struct {
		later         facts
		offered, want bool
	}{
		"it waits":                 {facts{Replay: 1000}, true, true},
		"it has passed":            {facts{Replay: 1100}, true, false},
		"it is paused":             {facts{Replay: 1000, Paused: true}, true, false},
		"it was restarted":         {facts{Replay: 1000, StartedAt: time.Unix(1, 0)}, true, false},
		"the timeline is not here": {facts{Replay: 1000}, false, false},
	} {
		var torn tornRecord
		torn.endOfRecords(t.Context(), &fakeRecords{end: 1000}, facts{LSN: 2000, Replay: 1000}, 1000)
		early, late := torn.isStuck(c.later, c.offered, time.Hour), torn.isStuck(c.later, c.offered, time.Hour+tornPatience)
		if early || late != c.want {
			t.Errorf("%s: stuck at once: %v, later: %v; want false, %v", name, early, late, c.want)
		}
	}
}
