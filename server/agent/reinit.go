package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
)

// Reinit requests a new clone of the data directory from the primary. It returns an error if the clone
// cannot succeed, for example for lack of space. It does not wait for the clone.
func (a *Agent) Reinit(ctx context.Context) error { return a.orderClone(ctx, false) }

// ForceReinit is like [Agent.Reinit], and also replaces data that is ahead of the primary; see
// [failover.Report.Ahead].
func (a *Agent) ForceReinit(ctx context.Context) error { return a.orderClone(ctx, true) }

func (a *Agent) orderClone(ctx context.Context, force bool) error {
	if a.gate.primaryEpoch() != 0 {
		return errors.New("the server is the primary")
	}
	a.mu.Lock()
	as, copying := a.assignment, a.copying.from != ""
	a.mu.Unlock()
	// A copy that is in progress uses the space that the check would ask for.
	if as.Primary.Name != "" && !copying {
		if err := a.checkClone(ctx, as.Primary); err != nil {
			return err
		}
	}
	// The order must survive a restart of the companion, because the operator was told that the clone has
	// begun.
	if err := a.promises.change(func(p *promise) { p.CloneWanted, p.CloneForced = true, force }); err != nil {
		return err
	}
	a.clones.reset(false)
	notify(a.wake)
	return nil
}

// CancelReinit withdraws the order of [Agent.Reinit], and ends the copy that is in progress. The server
// then runs with its old data, if it can. If the node cannot do without the clone, no other one begins
// before the next Reinit or the next start of the agent.
func (a *Agent) CancelReinit() error {
	a.clones.cancelling.Lock()
	defer a.clones.cancelling.Unlock()
	ordered := a.promises.get().CloneWanted
	if err := a.dropOrder(); err != nil {
		return err
	}
	ended := a.pg.ForbidClones()
	needed := !a.HasData() || (ended && !ordered)
	if !ordered && !ended && !needed {
		return errors.New("no clone is in progress")
	}
	a.clones.reset(needed)
	notify(a.wake)
	return nil
}

// dropOrder forgets an operator's order to clone.
func (a *Agent) dropOrder() error {
	return a.promises.change(func(p *promise) { p.CloneWanted, p.CloneForced = false, false })
}

// checkBudget limits the time for adding up the primary's files.
const checkBudget = time.Minute

// checkClone returns an error if a clone of the primary cannot succeed.
func (a *Agent) checkClone(ctx context.Context, primary failover.Member) error {
	ctx, cancel := context.WithTimeoutCause(ctx, checkBudget, fmt.Errorf("no answer of %s within %v", primary.Name, checkBudget))
	defer cancel()
	return a.pg.CheckClone(ctx, pgctl.RejoinOptions{Source: a.serverConninfo(primary)})
}

// reinit clones the data directory again. It stops the server only if the clone can succeed. If the
// clone fails, an operator's order ends, so that the next steps start the server with its old data.
func (a *Agent) reinit(ctx context.Context, as failover.Assignment) error {
	order := a.promises.get()
	if at, long := a.stranded(); !order.CloneWanted {
		if !a.clones.mayRepeat(a.clock()) {
			return nil
		}
		a.log.WarnContext(ctx, "the WAL that the standby needs was removed: cloning it again", "from", at, "after", long.Round(time.Second))
	}
	err := a.duringEpoch(ctx, order.newest(), func(ctx context.Context) error { return a.checkClone(ctx, as.Primary) })
	if err == nil && order.CloneWanted && !a.promises.get().CloneWanted {
		err = pgctl.ErrCloneCancelled
	}
	if err == nil {
		err = a.becomeStandby(ctx, as, pgctl.Reclone)
	}
	switch {
	case err == nil:
		a.clones.reset(false)
		return a.dropOrder()
	case errors.Is(err, pgctl.ErrCloneCancelled):
		a.log.InfoContext(ctx, "the clone was cancelled")
		return nil
	case ctx.Err() != nil, a.promises.get().newest() != order.newest():
		return err // the next agent continues, or this one with the next primary
	case !order.CloneWanted:
		a.clones.noteResult("the clone has failed", err, a.clock())
		return err
	}
	a.log.WarnContext(ctx, "reinit has failed: the node keeps its old data", "error", err)
	a.clones.noteResult("reinit has failed", err, a.clock())
	return a.dropOrder()
}

// duringEpoch calls do with a context that ends when the agent learns of a newer epoch, so that a frozen
// primary does not delay a promotion.
func (a *Agent) duringEpoch(ctx context.Context, epoch failover.Epoch, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		for wait.For(ctx, 20*time.Millisecond) == nil {
			if a.promises.get().newest() != epoch {
				cancel(fmt.Errorf("epoch %d has ended", epoch))
			}
		}
	})
	return do(ctx)
}

// rejoinFiles runs [pgctl.Instance.Rejoin], and logs what an operator needs to know about a clone.
func (a *Agent) rejoinFiles(ctx context.Context, opt pgctl.RejoinOptions) (pgctl.Rejoined, error) {
	opt.Undo = a.promises.get().CloneWanted
	opt.NoRewind = func(why error) {
		if a.clones.isNewCause(firstLine(why)) {
			a.log.WarnContext(ctx, "the server cannot be rewound: cloning it again", "error", why)
		}
	}
	done, err := a.pg.Rejoin(ctx, opt)
	if err == nil || errors.Is(err, pgctl.ErrStarting) {
		if done.Rung == pgctl.Reclone {
			a.noteCloned(ctx, done)
		}
		a.clones.isNewCause("")
	}
	for _, dir := range done.Occupied {
		a.log.WarnContext(ctx, "the directory of a tablespace or of WAL contains other files: the copy is in a new directory on its volume", "directory", dir)
	}
	return done, err
}

// A cloneStatus is what reports say about missing data and failed clones. It is safe for concurrent use.
type cloneStatus struct {
	// cancelling is held while clones are forbidden or allowed again.
	cancelling sync.Mutex

	mu       sync.Mutex
	missing  bool          // the data directory contains no server
	held     bool          // an operator has cancelled a clone that the node needs
	failure  string        // why the last clone has failed; "" if it has not
	failedAt time.Duration // when it has failed
	cause    string        // why the last rewind gave way to a clone; "" after a success
	replaced strand        // what the relay knew about the data that the last clone has replaced
	tidiedAt time.Duration // when checkData has last tidied the directories; 0 for never
}

const (
	// failureShown is how long reports name the reason of a failed clone.
	failureShown = time.Hour
	// clonePause is the time between two clones that no operator has ordered, if the first one has failed.
	// Each check of the space makes the primary look at all its files.
	clonePause = 10 * time.Second
)

// reset forgets the last failure, and sets whether clones wait for an operator.
func (c *cloneStatus) reset(held bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failure, c.held = "", held
}

func (c *cloneStatus) isHeld() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held
}

// noteResult records the result of a clone. The text what precedes the error.
func (c *cloneStatus) noteResult(what string, err error, now time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failure = ""
	if err != nil && !errors.Is(err, pgctl.ErrCloneCancelled) {
		c.failure, c.failedAt = what+": "+oneLine(err.Error()), now
	}
	if err == nil {
		c.missing, c.held = false, false
	}
}

// isNewCause records why a rewind gives way to a clone, and reports whether the last attempt had another
// cause.
func (c *cloneStatus) isNewCause(cause string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.cause
	c.cause = cause
	return cause != before
}

// mayRepeat reports whether a clone that no operator has ordered may begin.
func (c *cloneStatus) mayRepeat(now time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.held && (c.failure == "" || now-c.failedAt >= clonePause)
}

// addTo returns the reason of a report, with what is known about data and clones.
func (c *cloneStatus) addTo(reason string, state failover.ServerState, now time.Duration) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var note string
	switch {
	case c.held:
		note = "the clone was cancelled; helios reinit begins it again"
	case c.failure != "" && now-c.failedAt < failureShown:
		note = c.failure
	case c.missing && state == failover.ServerDown:
		return "the data directory contains no server: it is cloned when another node is the primary"
	default:
		return reason
	}
	if reason == "" || strings.HasSuffix(note, oneLine(reason)) {
		return note
	}
	return reason + "; " + note
}

// oneLine joins the lines of a text.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
