package pgctl

import (
	"context"
	"errors"
	"sync"
)

// ErrCloneCancelled means that [Instance.ForbidClones] has ended or prevented a copy.
var ErrCloneCancelled = errors.New("the clone was cancelled")

// A cloneSwitch ends and prevents copies. It is safe for concurrent use.
type cloneSwitch struct {
	mu        sync.Mutex
	forbidden bool
	cancel    context.CancelCauseFunc // ends the copy that is in progress; nil if there is none
}

// ForbidClones ends the copy that [Instance.Rejoin] is making, and reports whether there was one. It
// prevents further copies until [Instance.AllowClones]. The data directory stays as it is. A rewind
// continues, because an interrupted one destroys the data.
func (i *Instance) ForbidClones() (ended bool) {
	c := &i.cloner.allowed
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forbidden = true
	if c.cancel != nil {
		c.cancel(ErrCloneCancelled)
	}
	return c.cancel != nil
}

// AllowClones undoes [Instance.ForbidClones].
func (i *Instance) AllowClones() {
	i.cloner.allowed.mu.Lock()
	defer i.cloner.allowed.mu.Unlock()
	i.cloner.allowed.forbidden = false
}

// check returns [ErrCloneCancelled] if copies are forbidden.
func (c *cloneSwitch) check() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.forbidden {
		return ErrCloneCancelled
	}
	return nil
}

// run calls clone with a context that ForbidClones ends. If ForbidClones has reported a copy, run
// returns an error, even if the copy is complete.
func (c *cloneSwitch) run(ctx context.Context, clone func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	set := func(to context.CancelCauseFunc) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.cancel = to
	}
	set(cancel)
	err := c.check()
	if err == nil {
		err = clone(ctx)
	}
	set(nil)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
