package topology

import (
	"testing"
	"time"
)

func TestParseDelayReadsTheUnitsOfPostgreSQL(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"250ms": 250 * time.Millisecond, "90s": 90 * time.Second, "5min": 5 * time.Minute, "1h": time.Hour, "24d": 24 * 24 * time.Hour,
		"": 0, "d": 0, "-1h": 0, "soon": 0, "999999d": 0,
	} {
		if got := ParseDelay(text); got != want {
			t.Errorf("ParseDelay(%q) = %v, want %v", text, got, want)
		}
	}
}

func FuzzParseDelay(f *testing.F) {
	f.Add("5min")
	f.Add("2000000d")
	f.Fuzz(func(t *testing.T, text string) {
		if got := ParseDelay(text); got < 0 || got > 25*24*time.Hour {
			t.Errorf("ParseDelay(%q) = %v, which PostgreSQL does not permit", text, got)
		}
	})
}
