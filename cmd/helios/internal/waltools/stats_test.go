package waltools

import (
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/wal/relay"
)

func TestStatsDoNotControlTheTerminal(t *testing.T) {
	const hostile = "n2\x1b[2J\x1b]0;owned\x07\u009b31m\r\x7f\u202e\nn9\tup\xff"
	status := relay.Status{Source: hostile, Error: hostile}
	status.Subscribers = []relay.SubscriberMetrics{{Name: hostile, Via: hostile, Addr: "127.0.0.1:4711"}}
	var b strings.Builder
	err := writeWALStats(&b, status)
	if text := strings.NewReplacer("\n", "", "\t", "").Replace(b.String()); err != nil || cli.Printable(text) != text {
		t.Errorf("writeWALStats = %v and wrote %q, want no control characters", err, b.String())
	}
}
