package bench

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/bench/rivals"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/tracker/standalone"
	"github.com/heliosdb/helios/wal/relay"
)

// directDSN returns the DSN of a node without its proxy.
func directDSN(n *pgtest.Node) string { return strings.Replace(n.DSN(), n.Addr(), n.DirectAddr(), 1) }

// startTracker starts a tracker of tables beside the primary, like that of a companion.
func startTracker(ctx context.Context, primary *pgtest.Node) (address string, stop func(), err error) {
	source, err := relay.ParseSource(directDSN(primary))
	if err != nil {
		return "", nil, err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		standalone.Run(ctx, standalone.Config{Source: source, Log: slog.New(slog.DiscardHandler)}, listener) //nolint:errcheck // the share on the replica shows a failure
	})
	return listener.Addr().String(), func() { cancel(); running.Wait() }, nil
}

// addTracked adds helios with a tracker of tables. The link lies between the tracker and the driver.
func (f *driverSet) addTracked(ctx context.Context, a *benchTarget, o *rivals.Options, choose func(*rivals.Driver) rivals.Operation) error {
	address, stopTracker, err := startTracker(ctx, a.local.Primary())
	if err != nil {
		return err
	}
	before := f.stop
	f.stop = func() error {
		stopTracker()
		return before()
	}
	if a.link > 0 {
		proxy, err := pgtest.StartProxy(address)
		if err != nil {
			return err
		}
		proxy.Delay(a.link / 2)
		stop := f.stop
		address, f.stop = proxy.Addr(), func() error { return errors.Join(proxy.Close(), stop()) }
	}
	d, err := o.Helios(func(cfg *helios.Config) { cfg.Tracker, cfg.CompanionSSLMode = []string{address}, "disable" })
	return f.add(d, err, "helios+tracker", choose)
}
