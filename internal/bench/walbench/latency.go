package walbench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

const (
	unitP50 = "ms p50"
	unitP99 = "ms p99"
)

// latency measures the time from sending a commit until its WAL is at a client, and until
// its row is visible on a standby.
//
// Only the walsender of the measured path runs. The primary wakes its walsenders one after the other
// (WalSndWakeup in walsender.c), so with few processors the others would delay the later paths.
func (b *bench) latency(ctx context.Context) error {
	if err := b.compareLanes(ctx, "bytes at a client", false, (*lane).arrive); err != nil {
		return err
	}
	return b.compareLanes(ctx, "row seen on a standby", true, (*lane).see)
}

// compareLanes measures a lane without a relay, with one, and with two. They end in standbys or in
// clients.
func (b *bench) compareLanes(ctx context.Context, of string, standbys bool, do func(*lane, context.Context) ([]float64, error)) (err error) {
	names, replicas := []string{pathDirect, pathRelay, pathTwo}, 0
	if standbys {
		replicas = len(names)
	}
	c, err := b.start(ctx, replicas, durable)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := c.Primary().Exec(ctx, "CREATE TABLE commits (id bigint)"); err != nil {
		return err
	}
	l := &lanes{b: b, primary: c.Primary()}
	defer func() { err = errors.Join(err, l.close()) }()
	for relays, name := range names {
		one := &lane{lanes: l}
		if standbys {
			err = one.startWithStandby(ctx, name, relays, c.Replicas()[relays])
		} else {
			one.chain, err = startChain(ctx, name, l.primary, relays, drainOpen{Note: true})
		}
		if err != nil {
			return err
		}
		l.all = append(l.all, one)
	}
	l.writer, err = c.Primary().Connect(ctx)
	if err != nil {
		return err
	}
	return l.measure(ctx, of, do)
}

// lanes are the paths that are compared.
type lanes struct {
	b       *bench
	primary *pgtest.Node
	writer  *pgx.Conn
	all     []*lane
}

// A lane is one path: relays, with a client or a standby at the end.
type lane struct {
	*lanes
	chain   *chain
	standby *pgtest.Node // nil if a client is at the end
}

// startWithStandby starts the chain of the lane, and makes a standby stream from its end.
func (l *lane) startWithStandby(ctx context.Context, name string, relays int, standby *pgtest.Node) (err error) {
	l.standby = standby
	l.chain, err = startChainTo(ctx, name, l.primary, relays, func(c *chain) error {
		err := standby.Server().Configure(ctx, map[string]string{"primary_conninfo": c.source()})
		if err != nil || relays == 0 {
			return err
		}
		return c.relays[relays-1].await(ctx, func(s relay.Status) bool { return len(s.Subscribers) > 0 })
	})
	return err
}

// enter stops the walsenders of the other lanes, and waits until this lane has caught up.
func (l *lane) enter(ctx context.Context) error {
	for _, other := range l.all {
		signal := other.chain.starve
		if other == l {
			signal = other.chain.refill
		}
		if err := signal(); err != nil {
			return err
		}
	}
	at, err := written(ctx, l.primary)
	if err != nil {
		return err
	}
	if l.standby != nil {
		return l.standby.WaitReplayed(ctx, at)
	}
	if err := l.chain.client.await(ctx, at); err != nil {
		return err
	}
	_, err = l.chain.client.arrivals(ctx)
	return err
}

// commits returns the number of commits in a turn.
func (l *lanes) commits() int {
	if l.b.Short {
		return 20
	}
	return 300
}

// commit inserts a row. It returns the time at which the statement was sent, and the end of its
// WAL.
func (l *lanes) commit(ctx context.Context) (time.Time, wal.LSN, error) {
	begun := time.Now()
	if _, err := l.writer.Exec(ctx, "INSERT INTO commits VALUES (1)"); err != nil {
		return begun, 0, err
	}
	var text string
	if err := l.writer.QueryRow(ctx, "SELECT pg_current_wal_flush_lsn()::text").Scan(&text); err != nil {
		return begun, 0, err
	}
	at, err := wal.ParseLSN(text)
	return begun, at, err
}

// pause is the time between commits. Meanwhile all processes fall asleep, so each commit has to wake
// them up.
const pause = 2 * time.Millisecond

// arrive() makes some commits. It returns how long the WAL of each took to reach the client.
func (l *lane) arrive(ctx context.Context) (took []float64, err error) {
	type sent struct {
		when int64
		at   wal.LSN
	}
	var all []sent
	for range l.commits() {
		when, at, err := l.commit(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, sent{when.UnixNano(), at})
		if err := wait.For(ctx, pause); err != nil {
			return nil, err
		}
	}
	if err := l.chain.client.await(ctx, all[len(all)-1].at); err != nil {
		return nil, err
	}
	arrivals, err := l.chain.client.arrivals(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range all {
		for len(arrivals) > 0 && arrivals[0].At < s.at {
			arrivals = arrivals[1:]
		}
		if len(arrivals) > 0 {
			took = append(took, float64(arrivals[0].When-s.when)/1e6)
		}
	}
	return took, nil
}

// see() makes some commits. It returns how long each took to be replayed on the standby, which is
// polled without a pause.
func (l *lane) see(ctx context.Context) (took []float64, err error) {
	reader, err := l.standby.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer reader.Close(ctx) //nolint:errcheck // the connection was only for queries
	const question = "SELECT pg_last_wal_replay_lsn() >= $1::text::pg_lsn"
	if _, err := reader.Exec(ctx, question, "0/0"); err != nil { // prepares it
		return nil, err
	}
	for range l.commits() {
		begun, at, err := l.commit(ctx)
		if err != nil {
			return nil, err
		}
		for seen := false; !seen; {
			if err := reader.QueryRow(ctx, question, at.String()).Scan(&seen); err != nil {
				return nil, err
			}
		}
		took = append(took, time.Since(begun).Seconds()*1000)
		if err := wait.For(ctx, pause); err != nil {
			return nil, err
		}
	}
	return took, nil
}

// measure runs all lanes in turns.
func (l *lanes) measure(ctx context.Context, of string, do func(*lane, context.Context) ([]float64, error)) error {
	var paths []path
	for _, one := range l.all {
		paths = append(paths, path{one.chain.name, func(ctx context.Context) (measure, error) {
			if err := one.enter(ctx); err != nil {
				return nil, err
			}
			took, err := do(one, ctx)
			if err != nil {
				return nil, err
			}
			return measure{unitP50: median(took), unitP99: quantile(took, 0.99)}, nil
		}})
	}
	if err := l.b.turns(ctx, "latency", of, []string{unitP50, unitP99}, paths, nil); err != nil {
		return err
	}
	base := l.b.report.find("latency", of, pathDirect, unitP50)
	for path, bound := range map[string]float64{pathRelay: 0.1, pathTwo: 0.25} {
		f := l.b.report.find("latency", of, path, unitP50)
		// Calculate the difference from the ratio, which compares values of the same round.
		l.b.report.want(fmt.Sprintf("latency, %s: %s adds", of, path), true, bound, "ms", max(0.001, (f.Ratio-1)*base.Value))
	}
	return nil
}

func (l *lanes) close() error {
	var errs []error
	for _, one := range l.all {
		errs = append(errs, one.chain.close())
	}
	if l.writer != nil {
		l.writer.Close(context.Background()) //nolint:errcheck // all statements have completed
	}
	return errors.Join(errs...)
}
