package shop

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestAReadIsPossibleOnceItsWritesAreAsOldAsTheLag(t *testing.T) {
	tier.Quick(t)
	const lag = 50 * time.Millisecond
	written := time.Unix(100, 0)
	for name, tt := range map[string]struct {
		wrote, read table
		after       time.Duration
		want        bool
	}{
		"its table":        {cartsTable, cartsTable, lag - 1, false},
		"its table, later": {cartsTable, cartsTable, lag, true},
		"another table":    {eventsTable, cartsTable, 0, true},
		"products":         {eventsTable, anyTable, 0, true},
		"after a checkout": {anyTable, usersTable, lag - 1, false},
	} {
		var times writeTimes
		times[tt.wrote] = written
		if got := times.replayed(tt.read, written.Add(tt.after), lag); got != tt.want {
			t.Errorf("%s: replayed = %t, want %t", name, got, tt.want)
		}
	}
}
