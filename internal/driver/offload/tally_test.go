package offload

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestWarningNamesTheMostFrequentReason(t *testing.T) {
	for name, tt := range map[string]struct {
		perSecond counts
		healthy   bool
		lasts     time.Duration
		want      int
	}{
		"most are behind":           {counts{None: 10, Behind: 70, UnknownLSN: 20}, true, 59 * time.Minute, 1},
		"for hours":                 {counts{None: 10, Behind: 90}, true, 150 * time.Minute, 3},
		"for less than a minute":    {counts{Behind: 100}, true, 50 * time.Second, 0},
		"with few reads":            {counts{Behind: 1}, true, 10 * time.Minute, 0},
		"replicas answer most":      {counts{None: 60, Behind: 40}, true, 5 * time.Minute, 0},
		"the primary was requested": {counts{None: 10, Behind: 5, Requested: 100, Transaction: 100}, true, 5 * time.Minute, 0},
		"no replica is healthy":     {counts{Behind: 100}, false, 5 * time.Minute, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				tally := NewTally(slog.New(slog.NewTextHandler(&log, nil)), func() bool { return tt.healthy })
				for range tt.lasts / time.Second {
					for why, n := range tt.perSecond {
						for range n {
							tally.Count(0, Reason(why))
						}
					}
					time.Sleep(time.Second)
				}
				text := log.String()
				if strings.Count(text, "\n") != tt.want || strings.Count(text, `reason=behind remedy="the replicas`) != tt.want {
					t.Errorf("the log is %q, want %d warnings with the reason behind", text, tt.want)
				}
			})
		})
	}
}
