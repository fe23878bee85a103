package walbench

import (
	"context"
	"errors"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/wal"
)

const (
	pathBackfill = "relay, from its source"
	unitRecords  = "records/s"
	unitSent     = "B sent/B" // WAL that the primary sends for each byte that the client needs
)

// catchup measures how fast a client receives WAL that it has missed: from the primary,
// from a cascading standby, and through relays that have missed the same WAL.
func (b *bench) catchup(ctx context.Context) (err error) {
	c, err := b.start(ctx, 1, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	u := &catchup{b: b, primary: c.Primary(), standby: c.Replicas()[0], size: 512 << 20}
	if b.Short {
		u.size = 16 << 20
	}
	defer func() { err = errors.Join(err, u.close()) }()
	for name, count := range map[string]int{pathRelay: 1, pathTwo: 2} {
		chain, err := startChain(ctx, name, u.primary, count, drainOpen{Every: 1 << 20})
		if err != nil {
			return err
		}
		u.chains = append(u.chains, chain)
	}
	paths := []path{
		{pathDirect, func(ctx context.Context) (measure, error) {
			return u.counted(pulled(ctx, u.primary, nil, drainOpen{Count: 1, From: u.from, Every: 1 << 20}, u.to))
		}},
		{pathCascade, func(ctx context.Context) (measure, error) {
			return u.counted(pulled(ctx, u.standby, nil, drainOpen{Count: 1, From: u.from, Every: 1 << 20}, u.to))
		}},
		{pathRelay, u.through(pathRelay)},
		{pathBackfill, u.backfill},
		{pathTwo, u.through(pathTwo)},
	}
	units := []string{unitRate, unitRecords, unitSent, unitSender, unitRelay, unitClient}
	if err := u.fill(ctx); err != nil {
		return err
	}
	if err := b.turns(ctx, "catchup", "", units, paths, u.miss); err != nil {
		return err
	}
	found := func(path string) float64 { return b.report.find("catchup", "", path, unitRate).Ratio }
	b.report.want("catch-up through one relay, of direct", false, 0.8, "×", found(pathRelay))
	b.report.want("catch-up from one relay that asks its source", false, 0.8, "×", found(pathBackfill))
	b.report.want("catch-up through two relays with LZ4, of direct", false, 0.5, "×", found(pathTwo))
	return nil
}

// catchup is the state of the catch-up benchmark between rounds.
type catchup struct {
	b                *bench
	primary, standby *pgtest.Node
	size             int64
	from, to         wal.LSN
	records          int64 // number of records between from and to
	chains           []*chain
}

func (u *catchup) close() error {
	var errs []error
	for _, c := range u.chains {
		errs = append(errs, c.close())
	}
	return errors.Join(errs...)
}

// miss() makes the primary write while the relays receive nothing.
func (u *catchup) miss(ctx context.Context) error {
	for _, c := range u.chains {
		if err := c.starve(); err != nil {
			return err
		}
	}
	before, err := recordsOf(ctx, u.primary)
	if err != nil {
		return err
	}
	u.from, u.to, err = u.b.grow(ctx, u.primary, u.size)
	if err != nil {
		return err
	}
	u.from &^= wal.PageSize - 1
	u.records, err = recordsOf(ctx, u.primary)
	if err != nil {
		return err
	}
	u.records -= before
	return u.standby.WaitReplayed(ctx, u.to)
}

// fill fills the buffers of the relays before the first measurement.
func (u *catchup) fill(ctx context.Context) error {
	_, to, err := u.b.grow(ctx, u.primary, min(u.size, chainBuffer))
	if err != nil {
		return err
	}
	for _, c := range u.chains {
		if err := c.client.await(ctx, to); err != nil {
			return err
		}
	}
	return nil
}

// recordsOf returns the number of WAL records that a server has written.
func recordsOf(ctx context.Context, n *pgtest.Node) (int64, error) {
	// This function makes the session report its statistics at once. PostgreSQL before 15 lacks the
	// function.
	if err := n.Exec(ctx, "SELECT pg_stat_force_next_flush()"); err != nil {
		return pgtest.Value[int64](ctx, n, "SELECT wal_records FROM pg_stat_wal")
	}
	return pgtest.Value[int64](ctx, n, "SELECT wal_records FROM pg_stat_wal")
}

// counted() adds the number of records per second to m. It calculates this number from the bytes
// per second in m.
func (u *catchup) counted(m measure, err error) (measure, error) {
	if err == nil {
		m[unitRecords] = m[unitRate] * mega / float64(u.to-u.from) * float64(u.records)
	}
	return m, err
}

// through() returns a function that measures the chain with this name.
func (u *catchup) through(name string) func(context.Context) (measure, error) {
	return func(ctx context.Context) (measure, error) {
		var c *chain
		for _, one := range u.chains {
			if one.name == name {
				c = one
			}
		}
		bytes := float64(u.to - u.from)
		m := measure{}
		parts := map[string][]int{unitRelay: c.pids(), unitClient: {c.client.pid()}}
		before, err := c.relays[0].status(ctx)
		if err != nil {
			return nil, err
		}
		err = metered(m, bytes/giga, parts, func() error {
			begun := time.Now()
			if err := c.refill(); err != nil {
				return err
			}
			err := c.client.await(ctx, u.to)
			m[unitRate] = bytes / mega / time.Since(begun).Seconds()
			return err
		})
		if err != nil {
			return nil, err
		}
		after, err := c.relays[0].status(ctx)
		m[unitSent] = float64(after.Bytes+after.Backfilled-before.Bytes-before.Backfilled) / bytes
		return u.counted(m, err)
	}
}

// backfill measures a relay that starts only after the WAL was written. The relay fetches this WAL
// from its source.
func (u *catchup) backfill(ctx context.Context) (m measure, err error) {
	r, err := startRelay(ctx, relayRequest{Name: "late", Source: conninfo(u.primary, "late"), Buffer: 64 << 20})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.close()) }()
	m, err = pulled(ctx, nil, r, drainOpen{Count: 1, From: u.from, Every: 1 << 20}, u.to)
	if err == nil {
		m[unitRelay] = m[unitSender]
		delete(m, unitSender)
	}
	return u.counted(m, err)
}
