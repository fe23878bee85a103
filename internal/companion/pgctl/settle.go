package pgctl

import (
	"context"
	"errors"
)

// Settle completes a replacement of the data directory that a crash has interrupted, and removes the
// files of an unfinished copy.
func (i *Instance) Settle(ctx context.Context) error {
	if !i.data.Unsettled() {
		return nil
	}
	i.control.Lock()
	defer i.control.Unlock()
	if err := i.AwaitTools(ctx); err != nil {
		return err
	}
	if !i.Running() {
		if err := i.data.FinishClone(); err != nil {
			return i.failed(err)
		}
	}
	return i.failed(i.data.DropPartialCopy())
}

// changeFiles calls change while no other method uses the files of the stopped server.
func (i *Instance) changeFiles(ctx context.Context, change func() error) error {
	i.control.Lock()
	defer i.control.Unlock()
	if err := i.awaitIdle(ctx); err != nil {
		return i.failed(err)
	}
	if err := i.data.FinishClone(); err != nil {
		return i.failed(err)
	}
	return i.failed(errors.Join(change(), i.data.DropPartialCopy()))
}
