package walbench

import (
	"context"
	"errors"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

// idle() measures the CPU time of a relay while nothing is written.
func (b *bench) idle(ctx context.Context) (err error) {
	c, err := b.start(ctx, 1, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	r, err := startRelay(ctx, relayRequest{Name: "relay", Source: conninfo(c.Primary(), "relay"), Buffer: 64 << 20})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.close()) }()
	standby := c.Replicas()[0]
	if err := standby.Server().Configure(ctx, map[string]string{"primary_conninfo": r.conninfo(standby.Name)}); err != nil {
		return err
	}
	if err := c.Primary().Exec(ctx, "CREATE TABLE written ()"); err != nil {
		return err
	}
	at, err := written(ctx, c.Primary())
	if err != nil {
		return err
	}
	if err := standby.WaitReplayed(ctx, at); err != nil {
		return err
	}
	length := max(10*time.Second, b.Duration)
	if b.Short {
		length = time.Second
	}
	m := measure{}
	const unit = "% of a core"
	err = metered(m, length.Seconds()/100, map[string][]int{unit: {r.pid()}}, func() error { return wait.For(ctx, length) })
	b.add("idle", "one standby", pathRelay, Figure{Unit: unit, Value: m[unit]})
	b.report.want("idle relay with one standby", true, 0.5, unit, m[unit])
	return err
}
