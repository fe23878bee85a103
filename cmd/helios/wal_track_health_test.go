package main

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

func TestWALTrackIsUnhealthyWithoutAPrimary(t *testing.T) {
	tier.Nightly(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	primary, replica := c.Primary(), c.Replicas()[0]
	address, _ := runTracker(t, c.DSN())
	health, metrics := fetchText(t, "http://"+address+"/health", ""), fetchText(t, "http://"+address+"/metrics", trackerToken)
	awaitText(t, "200 OK", health)
	pgtest.OK(t, c.Kill(primary))
	pgtest.OK(t, wait.Until(ctx, 50*time.Millisecond, func() (bool, error) {
		var streams bool
		conn, err := replica.Connect(ctx)
		if err != nil {
			return false, err
		}
		defer conn.Close(ctx)
		err = conn.QueryRow(ctx, "SELECT count(*) > 0 FROM pg_stat_replication WHERE state = 'streaming'").Scan(&streams)
		return streams, err
	}))
	awaitText(t, "503", health)
	awaitText(t, "helios_tracker_source_up 0", metrics)
	pgtest.OK(t, c.Promote(ctx, replica))
	awaitText(t, "200 OK", health)
}
