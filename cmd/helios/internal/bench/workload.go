package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/bench/rivals"
	"github.com/heliosdb/helios/internal/bench/sidebyside"
)

// workload is an operation and the drivers that are compared.
type workload struct {
	name    string
	crowded bool  // the number of clients is --goroutines, not --concurrency
	alone   bool  // with a server, only one client runs, because preparing the reads of other clients would disturb it
	apart   bool  // with a server, only the latencies are reported, because the other figures include the preparation
	named   bool  // it needs a server, and runs only if --workload names it
	local   bool  // it needs --local
	usual   []int // the numbers of clients without --concurrency; nil for the default of that flag
	open    func(ctx context.Context, a *benchTarget, clients int) (*driverSet, error)
}

// workloads returns all workloads in the order of the help.
func workloads() []workload {
	return []workload{
		{name: "read", open: drivers(func(d *rivals.Driver) rivals.Operation { return d.Read })},
		{name: "list", open: drivers(func(d *rivals.Driver) rivals.Operation { return d.List })},
		{name: "write", open: drivers(func(d *rivals.Driver) rivals.Operation { return d.Write })},
		{name: "transaction", open: drivers(func(d *rivals.Driver) rivals.Operation { return d.Transaction })},
		{name: "mixed", open: drivers(mixed)},
		{name: "token", open: tokens},
		{name: "strong", open: strongReads},
		{name: "check", alone: true, apart: true, open: checks},
		{name: "crowd", crowded: true, open: crowd},
		{name: "resolve", named: true, open: resolving},
		{name: "share", named: true, open: sharing},
		{name: "sleep", named: true, open: withSlowReads(sleeping)},
		{name: "sleep-alike", named: true, open: withSlowReads(sleepingAlike)},
		{name: "lock", named: true, open: locking},
		{name: "global", named: true, local: true, usual: []int{64, 512}, open: besideWriter(helios.Global, 0, 1)},
		{name: "global-paused", named: true, local: true, usual: []int{16}, open: besideWriter(helios.Global, longestPause, 1)},
		{name: "global-tables", named: true, local: true, usual: []int{16}, open: besideWriter(helios.Global, longestPause, 10)},
	}
}

// chosen returns the workloads of a list. In memory, "all" omits the workload "crowd", because its
// clients would not wait for a server.
func chosen(list string, canned bool) ([]workload, error) {
	all := workloads()
	if list == "all" {
		return slices.DeleteFunc(all, func(w workload) bool { return w.named || (w.crowded && canned) }), nil
	}
	var found []workload
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(all, func(w workload) bool { return w.name == strings.TrimSpace(name) })
		if i < 0 {
			names := make([]string, len(all))
			for i := range all {
				names[i] = all[i].name
			}
			return nil, fmt.Errorf("--workload %q is not one of %s, all", name, strings.Join(names, ", "))
		}
		if all[i].named && canned {
			return nil, fmt.Errorf("--workload %s needs a server: use --local or a DSN", all[i].name)
		}
		found = append(found, all[i])
	}
	return found, nil
}

// clients returns the numbers of clients for the workload.
func (w *workload) clients(b *bench) []int {
	switch {
	case w.crowded:
		return []int{b.goroutines}
	case w.alone && !b.canned:
		return []int{1}
	case w.usual != nil && !b.concurrencySet:
		return w.usual
	default:
		return b.concurrency
	}
}

// driverSet has the drivers that are compared. The first one is the baseline.
type driverSet struct {
	contestants []sidebyside.Contestant
	open        []*rivals.Driver
	stop        func() error // ends the background work of the workload; nil if there is none
	tallies     []*tally     // one for each contestant; nil unless the workload has a writer
}

// add adds a driver, unless it could not be opened.
func (f *driverSet) add(d *rivals.Driver, err error, name string, choose func(*rivals.Driver) rivals.Operation) error {
	if err != nil {
		return err
	}
	f.open = append(f.open, d)
	f.contestants = append(f.contestants, sidebyside.Contestant{Name: name, Do: choose(d)})
	return nil
}

// close closes the drivers.
func (f *driverSet) close() error {
	if f == nil {
		return nil
	}
	var err error
	if f.stop != nil {
		err = f.stop()
	}
	for _, d := range f.open {
		err = errors.Join(err, d.Close())
	}
	return err
}

// drivers returns a function that opens all drivers for a comparison. The DSN configures helios.
// In memory, the empty driver shows the time of database/sql itself.
func drivers(choose func(*rivals.Driver) rivals.Operation) func(context.Context, *benchTarget, int) (*driverSet, error) {
	return func(ctx context.Context, a *benchTarget, clients int) (*driverSet, error) {
		o := a.options(clients)
		f, err := all(ctx, o, nil, choose)
		if err != nil || a.db != nil {
			return f, err
		}
		return f, f.add(o.Empty(), nil, rivals.NameEmpty, choose)
	}
}

// crowd() compares reads of many more clients than connections. helios uses only the
// primary, like the other drivers, because replicas would give it more connections.
func crowd(ctx context.Context, a *benchTarget, clients int) (*driverSet, error) {
	onPrimary := func(cfg *helios.Config) { cfg.TargetSessionAttrs = helios.TargetPrimary }
	return all(ctx, a.options(clients), onPrimary, func(d *rivals.Driver) rivals.Operation { return d.Read })
}

// all() opens all drivers. The function change may change the configuration of helios, and may be
// nil.
func all(ctx context.Context, o *rivals.Options, change func(*helios.Config), choose func(*rivals.Driver) rivals.Operation) (*driverSet, error) {
	f := &driverSet{}
	stdlib, err := o.Stdlib()
	if err := f.add(stdlib, err, rivals.NameStdlib, choose); err != nil {
		return f, err
	}
	mine, err := o.Helios(change)
	if err := f.add(mine, err, rivals.NameHelios, choose); err != nil {
		return f, err
	}
	pool, err := o.Pool(ctx)
	return f, f.add(pool, err, rivals.NamePool, choose)
}

// mixed is the load of a typical application, with the same sequence for every driver.
func mixed(d *rivals.Driver) rivals.Operation {
	return func(ctx context.Context, i int) error {
		switch i % 10 {
		case 3:
			return d.Write(ctx, i)
		case 7:
			return d.Transaction(ctx, i)
		default:
			return d.Read(ctx, i)
		}
	}
}

// tokens() compares writes with lsn=off and with lsn=eager. With lsn=eager the driver also gets the
// WAL position of each write.
func tokens(_ context.Context, a *benchTarget, clients int) (*driverSet, error) {
	f := &driverSet{}
	for _, mode := range []helios.LSNMode{helios.LSNOff, helios.LSNEager} {
		d, err := a.options(clients).Helios(func(cfg *helios.Config) {
			cfg.Consistency, cfg.LSN = helios.Eventual, mode
		})
		if err := f.add(d, err, "lsn="+mode.String(), func(d *rivals.Driver) rivals.Operation { return d.Write }); err != nil {
			return f, err
		}
	}
	return f, nil
}

// strongReads() compares reads that any replica may answer with reads that see the acknowledged writes
// of all programs. With catch_up, replicas answer these reads too.
func strongReads(_ context.Context, a *benchTarget, clients int) (*driverSet, error) {
	f := &driverSet{}
	for _, way := range []struct {
		name    string
		level   helios.Consistency
		catchUp time.Duration
	}{{"eventual", helios.Eventual, 0}, {"strong", helios.Strong, 0}, {"strong+catch_up", helios.Strong, 10 * time.Millisecond}} {
		if way.catchUp > 0 && len(a.replicas) == 0 {
			continue // also in memory, where the missing catalog keeps strong reads on the primary
		}
		d, err := a.options(clients).Helios(func(cfg *helios.Config) { cfg.Consistency, cfg.CatchUp = way.level, way.catchUp })
		if err := f.add(d, err, way.name, func(d *rivals.Driver) rivals.Operation { return d.Read }); err != nil {
			return f, err
		}
	}
	return f, nil
}

// resolving() compares writes whose outcome the driver can find out after a failure with plain ones.
func resolving(_ context.Context, a *benchTarget, clients int) (*driverSet, error) {
	f := &driverSet{}
	for _, mode := range []helios.ResolveMode{helios.ResolveTransactions, helios.ResolveAll} {
		d, err := a.options(clients).Helios(func(cfg *helios.Config) { cfg.Resolve = mode })
		if err := f.add(d, err, "resolve="+mode.String(), func(d *rivals.Driver) rivals.Operation { return d.Write }); err != nil {
			return f, err
		}
	}
	return f, nil
}

// checks() compares reads that any replica may answer with reads that need a replica with all
// writes of their session. The session's WAL position moves before every read, so the driver must
// check the replica each time.
func checks(_ context.Context, a *benchTarget, clients int) (*driverSet, error) {
	f := &driverSet{}
	for _, level := range []helios.Consistency{helios.Eventual, helios.PerSession} {
		d, err := a.options(clients).Helios(func(cfg *helios.Config) { cfg.Consistency, cfg.LSN = level, helios.LSNEager })
		if err := f.add(d, err, level.String(), a.sessionRead); err != nil {
			return f, err
		}
		f.contestants[len(f.contestants)-1].Before = a.advance
	}
	return f, nil
}
