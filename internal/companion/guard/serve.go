package guard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/durable"
)

// serve runs the guard until it is no longer needed. The input is a Config, and then orders until the
// companion ends.
func serve(in io.Reader) error {
	_ = os.WriteFile("/proc/self/comm", []byte(childName), 0) // shown by ps; only on Linux
	lines := json.NewDecoder(in)
	var cfg Config
	if err := lines.Decode(&cfg); err != nil {
		return fmt.Errorf("guard: configuration: %w", err)
	}
	log := slog.New(slog.NewTextHandler(logFile(cfg.Output), nil)).With("node", cfg.Server.Name)
	orders := make(chan Orders)
	var reading sync.WaitGroup
	reading.Go(func() {
		defer close(orders)
		for {
			var o Orders
			if lines.Decode(&o) != nil {
				return
			}
			orders <- o
		}
	})
	here, err := enter(cfg.Presence)
	if err != nil {
		return fmt.Errorf("guard: %w", err)
	}
	defer here.file.Close() //nolint:errcheck // releases the lock
	g := guardian{cfg: cfg, presence: here, log: log, server: &server{cfg: cfg.Server, refusal: cfg.Refusal, log: log}}
	g.server.writers.file = cfg.Presence + heldSuffix
	g.run(context.Background(), orders)
	reading.Wait()
	return nil
}

// A logFile is the path of a file that is opened for each message, since a guard rarely logs one.
type logFile string

// Write implements io.Writer.
func (l logFile) Write(text []byte) (int, error) {
	f, err := os.OpenFile(string(l), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer f.Close() //nolint:errcheck // the messages are not needed after a crash
	return f.Write(text)
}

const (
	// sweepInterval is the time between two searches for sessions that write although new transactions
	// are read-only.
	sweepInterval = 100 * time.Millisecond
	// idleInterval is the time between two looks at a server that needs no protection.
	idleInterval = 500 * time.Millisecond
	// launchLimit is how long the guard looks for a server after the companion has ended. The
	// companion may have started a server just before, which has no postmaster.pid yet.
	launchLimit = 5 * time.Second
)

// A guardian is the process of the guard.
type guardian struct {
	cfg      Config
	presence presence
	log      *slog.Logger
	server   *server
	watch    watch
	said     string // the last error that was logged
}

// run carries out orders. It returns when the companion has ended and there is nothing left to do.
func (g *guardian) run(ctx context.Context, orders <-chan Orders) {
	defer g.server.rest(ctx)
	var again time.Duration // when the current task is repeated; 0 if it was not performed yet
	for {
		what, due := g.watch.next()
		if what == taskNone && g.watch.orphaned {
			return
		}
		due = max(due, again)
		select {
		case o, ok := <-orders:
			if !ok {
				orders = nil
				g.watch.orphan(clock())
				continue
			}
			g.watch.hear(o, clock())
			if now, due := g.watch.next(); now != what || due > clock() {
				again = 0
				g.server.rest(ctx)
			}
			g.releaseWriters(ctx, o)
		case <-after(what, due):
			if again == 0 && g.watch.excuse(due, clock()) {
				continue
			}
			pause, done := g.perform(ctx, what)
			if done {
				return
			}
			again = clock() + pause
		case <-g.lookForDismissal():
		}
		if g.watch.orphaned && g.presence.dismissed() {
			g.report(ctx, taskRefuseWrites, g.server.writers.release())
			return
		}
	}
}

// releaseWriters releases the held sessions if the orders show that the primary has a lease, or if the
// server ends.
func (g *guardian) releaseWriters(ctx context.Context, o Orders) {
	var err error
	if o.WritesUntil > o.Now && !o.RefuseWrites {
		err = g.server.writers.release()
	} else {
		err = g.server.releaseIfEnding(ctx)
	}
	if err != nil {
		g.report(ctx, taskRefuseWrites, err)
	}
}

// lookForDismissal returns a channel that delivers when an orphaned guard must look whether it was
// dismissed.
func (g *guardian) lookForDismissal() <-chan time.Time {
	if !g.watch.orphaned {
		return nil
	}
	return time.After(dismissInterval)
}

// after returns a channel that delivers when a task is due. If there is no task, it never
// delivers.
func after(what task, due time.Duration) <-chan time.Time {
	if what == taskNone {
		return nil
	}
	return time.After(due - clock())
}

// perform carries out a task. It returns the time until the task must be repeated, and whether the
// guard is no longer needed.
func (g *guardian) perform(ctx context.Context, what task) (pause time.Duration, done bool) {
	// This guard ends when another companion manages the server. The other companion starts its own
	// guard, unless its release has no guards.
	if g.watch.orphaned && durable.IsLocked(g.cfg.Lock) {
		return 0, true
	}
	o := g.watch.orders
	running, err := g.server.find(ctx)
	err = errors.Join(err, g.server.releaseIfEnding(ctx))
	switch {
	case err != nil:
	case !running:
		return sweepInterval, g.watch.orphaned && clock()-g.watch.heard > launchLimit
	case what == taskRefuseWrites && !o.RefuseWrites && len(o.Others) <= o.Voters/2:
		return idleInterval, false // no other primary can be elected, and commits wait for the companion
	default:
		if o.Stop && clock() < o.WritesUntil+g.watch.ahead+o.Grace && othersSeemDown(ctx, o) {
			o.Stop = false // all companions may have crashed, and be back soon
		}
		done, err = g.server.perform(ctx, what, o)
	}
	g.report(ctx, what, err)
	return sweepInterval, done && g.watch.orphaned
}

// report logs an error, unless it is the same as before.
func (g *guardian) report(ctx context.Context, what task, err error) {
	if err == nil {
		g.said = ""
		return
	}
	if text := err.Error(); text != g.said {
		g.said = text
		g.log.WarnContext(ctx, "could not protect PostgreSQL", "task", string(what), "error", err)
	}
}
