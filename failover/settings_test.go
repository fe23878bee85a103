package failover

import (
	"encoding/json"
	"testing"
)

func TestStoredSettingsGetTheDefaultLagLimit(t *testing.T) {
	for stored, want := range map[string]uint64{
		`{"max_failover_lag": 0}`:                              1 << 20, // the default of earlier releases
		`{"max_failover_lag": 4096}`:                           4096,
		`{"max_failover_lag": 0, "no_max_failover_lag": true}`: 0,
	} {
		var s Settings
		if err := json.Unmarshal([]byte(stored), &s); err != nil || s.LagLimit() != want {
			t.Errorf("LagLimit of %s = %d, %v; want %d", stored, s.LagLimit(), err, want)
		}
	}
}
