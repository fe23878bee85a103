package walbench

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/wait"
)

// A chain is a row of relays with a client or a standby at its end. It may have no relays.
type chain struct {
	name    string
	primary *pgtest.Node
	relays  []*relayProcess
	client  *drain // nil if a standby is at the end
	feeder  int    // PID of the primary's walsender for the chain; 0 before it is known
}

// chainBuffer is the size of each relay's buffer. It is small, so that the buffer is soon full and
// the relay writes only to memory that it has used before. The first write to memory is several
// times slower, which does not matter for a relay that runs for hours.
const chainBuffer = 128 << 20

// startChain starts count relays in a row and a client at the end.
func startChain(ctx context.Context, name string, primary *pgtest.Node, count int, o drainOpen) (*chain, error) {
	return startChainTo(ctx, name, primary, count, func(c *chain) (err error) {
		o.Source, o.Count = c.source(), 1
		c.client, err = startDrain(ctx, o)
		if err != nil {
			return err
		}
		return c.client.start(ctx)
	})
}

// startChainTo starts count relays in a row. The function attach connects the end of the chain.
func startChainTo(ctx context.Context, name string, primary *pgtest.Node, count int, attach func(*chain) error) (*chain, error) {
	c := &chain{name: name, primary: primary}
	for range count {
		r, err := startRelay(ctx, relayRequest{Name: chainName(name), Source: c.source(), Buffer: chainBuffer})
		if err != nil {
			return nil, errors.Join(err, c.close())
		}
		c.relays = append(c.relays, r)
	}
	err := attach(c)
	if err == nil {
		c.feeder, err = awaitSender(ctx, primary, chainName(name))
	}
	if err != nil {
		return nil, errors.Join(err, c.close())
	}
	return c, nil
}

// source returns the connection string for the last relay, or for the primary if there is no relay.
func (c *chain) source() string {
	if len(c.relays) == 0 {
		return conninfo(c.primary, chainName(c.name))
	}
	return c.relays[len(c.relays)-1].conninfo(chainName(c.name))
}

// awaitSender waits until a server has a walsender for an application_name, and returns its PID.
func awaitSender(ctx context.Context, n *pgtest.Node, name string) (pid int, err error) {
	err = wait.Until(ctx, pollInterval, func() (bool, error) {
		pids, err := senders(ctx, n, name)
		if len(pids) > 0 {
			pid = pids[0]
		}
		return pid != 0, err
	})
	return pid, err
}

// chainName returns the application_name of all connections of the chain.
func chainName(name string) string {
	return strings.NewReplacer(" ", "_", ",", "").Replace(name)
}

func (c *chain) close() error {
	errs := []error{c.refill()}
	if c.client != nil {
		errs = append(errs, c.client.close())
	}
	for _, r := range slices.Backward(c.relays) {
		errs = append(errs, r.close())
	}
	return errors.Join(errs...)
}

// starve stops the primary's walsender for the chain, and refill continues it. The
// receivers are not stopped: a connection whose receiver sleeps with full buffers loses
// packets, and may take seconds to recover. Call starve only while the chain is idle: a busy
// walsender may hold a spinlock that commits need.
func (c *chain) starve() error { return c.signal(syscall.SIGSTOP) }
func (c *chain) refill() error { return c.signal(syscall.SIGCONT) }

func (c *chain) signal(s syscall.Signal) error {
	if c.feeder == 0 {
		return nil
	}
	return syscall.Kill(c.feeder, s)
}

// pids returns the process IDs of the relays.
func (c *chain) pids() []int {
	var pids []int
	for _, r := range c.relays {
		pids = append(pids, r.pid())
	}
	return pids
}
