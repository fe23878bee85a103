package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/relay/replication"
)

const (
	// watchStandby is how often the other sources are checked while the relay streams from
	// a standby, or from a source that is not the first in the list. A standby may itself
	// stream from this relay, and then no WAL arrives.
	watchStandby = 500 * time.Millisecond
	// watchPrimary is how often the other sources are checked while the relay streams from
	// a primary. An old primary may not know that it has been replaced.
	watchPrimary = 2 * time.Second
)

// watchOthers ends streaming from the chosen source when another source is better. A source on a
// newer timeline is better, and so is a primary if the chosen source is a standby. A relay that is
// earlier in the list is better too, because it accepts the positions of the standbys behind this
// relay.
func (r *Relay) watchOthers(ctx context.Context, chosen *candidate, cancel context.CancelCauseFunc) {
	sources := chosen.list.configs
	appointed := r.cfg.SourceLater && chosen.rank == 0 && !chosen.id.InRecovery
	// With SourceLater, the caller of SetSource changes the list when another server becomes the
	// primary.
	if len(sources) < 2 || appointed {
		return
	}
	every := watchPrimary
	if chosen.id.InRecovery || chosen.rank > 0 {
		every = watchStandby
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for rank, cfg := range sources {
			if addr(cfg) == addr(chosen.cfg) || !r.isBetter(ctx, cfg, rank, chosen) {
				continue
			}
			r.log.InfoContext(ctx, "switching to a better source", "from", addr(cfg), "was", addr(chosen.cfg))
			delete(r.unresponsive, addr(cfg)) // needs no lock: Relay.follow does not use the map while it streams
			cancel(errSourceChanged)
			return
		}
	}
}

// isBetter reports whether a source answers and is better than the chosen one.
func (r *Relay) isBetter(ctx context.Context, cfg *pgconn.Config, rank int, chosen *candidate) bool {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.SourceTimeout)
	defer cancel()
	c, err := r.ask(ctx, chosen.list, cfg)
	if err != nil {
		return false
	}
	c.client.Close() //nolint:errcheck // the connection was only for this check
	now := r.branch.Load().timeline()
	wanted := c.isRelay() && !chosen.isRelay() && rank < chosen.rank
	switch {
	case c.id.Timeline != now:
		return c.id.Timeline > now
	case chosen.id.InRecovery:
		return !c.id.InRecovery || wanted
	default:
		return !c.id.InRecovery && wanted
	}
}

// A candidate is a source that has answered.
type candidate struct {
	cfg     *pgconn.Config
	client  *replication.Client
	id      replication.Identity
	list    *sourceList
	rank    int // index in list
	options string
}

func (c *candidate) isRelay() bool { return c.options != "" }

// chooseGrace is how long to wait for unresponsive sources after a suitable source has answered.
const chooseGrace = 200 * time.Millisecond

// An answer is the result of asking a source.
type answer struct {
	rank int
	c    *candidate // the source; nil if err is set
	err  error
}

// choose connects to all sources and returns the best one: on the highest timeline, then the
// primary, then the first in the list.
//
// A source is unresponsive if it was just lost, or if it did not answer in time before. Its host
// may be down, and waiting for it would delay a failover. So once a source on the relay's timeline
// has answered, choose waits for the unresponsive ones only for chooseGrace. If one of them answers
// later and is better, watchOthers finds it.
func (r *Relay) choose(parent context.Context) (*candidate, error) {
	// Remove the signal for earlier changes of the list, because the list is read only now.
	select {
	case <-r.resume:
	default:
	}
	// If Salvage has sent the removed signal, return, so that Relay.follow can do the work.
	if r.salvaging.Load() != nil {
		return nil, errSourceChanged
	}
	list := r.sources.Load()
	sources := list.configs
	if len(sources) == 0 {
		return nil, errNoSource
	}
	ctx, cancel := context.WithTimeout(parent, r.cfg.SourceTimeout)
	defer cancel()
	answers := make(chan answer, len(sources))
	var asking sync.WaitGroup
	for i := range sources {
		asking.Go(func() { answers <- r.asked(ctx, list, i) })
	}
	all := r.await(sources, answers)
	cancel()
	asking.Wait()
	close(answers)
	for late := range answers {
		all = append(all, late)
	}
	r.noteUnresponsive(sources, all)
	return best(all)
}

// asked asks one source and returns the answer.
func (r *Relay) asked(ctx context.Context, list *sourceList, rank int) answer {
	cfg := list.configs[rank]
	c, err := r.ask(ctx, list, cfg)
	if err != nil {
		return answer{rank: rank, err: fmt.Errorf("%s: %w", addr(cfg), err)}
	}
	c.rank = rank
	return answer{rank: rank, c: c}
}

// await waits for the answers, but not longer than necessary: see choose.
func (r *Relay) await(sources []*pgconn.Config, answers <-chan answer) []answer {
	waiting := 0 // number of sources that should answer soon and have not answered yet
	for _, cfg := range sources {
		if !r.unresponsive[addr(cfg)] {
			waiting++
		}
	}
	var all []answer
	var grace <-chan time.Time
	found := false // a suitable source has answered
	for len(all) < len(sources) {
		if found && waiting == 0 && grace == nil {
			timer := time.NewTimer(chooseGrace)
			defer timer.Stop()
			grace = timer.C
		}
		select {
		case a := <-answers:
			all = append(all, a)
			if !r.unresponsive[addr(sources[a.rank])] {
				waiting--
			}
			have := r.branch.Load()
			found = found || (a.c != nil && have != nil && a.c.id.Timeline >= have.timeline())
		case <-grace:
			return all
		}
	}
	return all
}

// noteUnresponsive records which sources did not answer in time.
func (r *Relay) noteUnresponsive(sources []*pgconn.Config, all []answer) {
	r.unresponsive = make(map[string]bool)
	for _, a := range all {
		timeout, ok := errors.AsType[net.Error](a.err)
		late := (ok && timeout.Timeout()) || errors.Is(a.err, context.DeadlineExceeded) || errors.Is(a.err, context.Canceled)
		if late {
			r.unresponsive[addr(sources[a.rank])] = true
		}
	}
}

// best returns the best candidate and closes the connections to the others.
func best(all []answer) (*candidate, error) {
	var found []*candidate
	errs := make([]error, len(all))
	for _, a := range all {
		if a.c != nil {
			found = append(found, a.c)
		}
		errs[a.rank] = a.err
	}
	if len(found) == 0 {
		return nil, errors.Join(errs...)
	}
	slices.SortFunc(found, func(a, b *candidate) int {
		standby := func(c *candidate) int {
			if c.id.InRecovery {
				return 1
			}
			return 0
		}
		return cmp.Or(cmp.Compare(b.id.Timeline, a.id.Timeline), cmp.Compare(standby(a), standby(b)), cmp.Compare(a.rank, b.rank))
	})
	for _, other := range found[1:] {
		other.client.Close() //nolint:errcheck // not used
	}
	return found[0], nil
}

// ask connects to a source. It returns an error if the source's WAL cannot continue the
// relayed WAL.
func (r *Relay) ask(ctx context.Context, list *sourceList, cfg *pgconn.Config) (_ *candidate, err error) {
	cfg = cfg.Copy()
	client, id, err := r.dial(ctx, cfg, "")
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			client.Close() //nolint:errcheck // err is the one that matters
		}
	}()
	if err := list.check(id.Timeline); err != nil {
		return nil, err
	}
	c := &candidate{cfg: cfg, client: client, id: id, list: list, options: frameOptions(id, &r.cfg)}
	if have := r.branch.Load(); have != nil && !r.startOver.Load() {
		switch {
		case id.Timeline < have.timeline():
			return nil, fmt.Errorf("relay: the source is on timeline %s, but timeline %s has been relayed: a primary that was left behind", id.Timeline, have.timeline())
		case id.SegmentSize != have.identity.SegmentSize:
			return nil, fmt.Errorf("relay: the source has WAL segments of %d bytes, but the relayed ones have %d", id.SegmentSize, have.identity.SegmentSize)
		}
	}
	return c, nil
}

// dial connects to a source. It sets the application_name in cfg to the relay's name with the
// suffix. It returns an error if the source belongs to another cluster than the relayed WAL.
func (r *Relay) dial(ctx context.Context, cfg *pgconn.Config, suffix string) (*replication.Client, replication.Identity, error) {
	name := r.cfg.Name
	if r.cfg.NameAt != nil {
		name = r.cfg.NameAt(Address(cfg))
	}
	cfg.RuntimeParams["application_name"] = name + suffix
	client, err := replication.Connect(ctx, withQuickRetransmits(cfg))
	if err != nil {
		return nil, replication.Identity{}, err
	}
	id, err := client.Identify(ctx)
	if have := r.branch.Load(); err == nil && have != nil && id.System != have.identity.System {
		err = fmt.Errorf("relay: the source has the system identifier %s, but the relayed WAL %s: another cluster", id.System, have.identity.System)
	}
	if err != nil {
		client.Close() //nolint:errcheck // err is the one that matters
		return nil, replication.Identity{}, err
	}
	return client, id, nil
}
