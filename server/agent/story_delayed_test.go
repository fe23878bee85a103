package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal/relay"
)

// A delayed standby starts no walreceiver while its replay waits, so its companion receives the WAL.
func TestLogicalSubscribersDoNotWaitForTheStandInOfADelayedStandby(t *testing.T) {
	tier.CI(t)
	m, n1, n2 := foundTwo(t, async)
	k := n1.slots
	await(t, "subscribers wait for n2", func() bool { return k.flushed()["n2"] != 0 })
	n2.halt()
	n2.cfg.ApplyDelay = time.Hour
	n2.start(m)
	await(t, "n2 is delayed", func() bool { return n2.holds("SELECT current_setting('" + delaySetting + "') = '1h'") })
	n1.exec("CREATE TABLE t (i int)")
	end := n1.lsn("pg_current_wal_flush_lsn()")
	await(t, "n2 has the commit", func() bool { return n2.lsn("pg_last_wal_receive_lsn()") >= end })
	n2.halt()
	n2.end()
	n2.start(m)
	await(t, "the companion of n2 receives in its place", func() bool {
		status := n1.relay.Status()
		return n2.standInState().end.LSN >= end && slices.ContainsFunc(status.Subscribers, func(s relay.SubscriberMetrics) bool {
			return s.Name == "n2" && s.Timeline == status.Timeline && s.Confirmed.Flush == 0
		})
	})
	if at, waits := k.flushed()["n2"]; waits {
		t.Errorf("logical subscribers wait for n2, which stays at %s", at)
	}
}
