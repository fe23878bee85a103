package pgctl

import "context"

// AwaitReplay waits until a standby that was shut down cleanly and started again has begun its replay. It
// reports whether the standby still admits no session.
func (i *Instance) AwaitReplay(ctx context.Context) (closed bool, err error) {
	err = i.poll(ctx, func() (bool, error) { return !i.IsShutDown(), nil })
	return !i.reportsReady(), err
}

// SignalPromotion requests the promotion of a standby that has begun its replay. It needs no session, and does not wait.
func (i *Instance) SignalPromotion(ctx context.Context) error {
	_, err := i.user.Output(ctx, i.Binaries().Program("pg_ctl"), "promote", "--no-wait", "--pgdata", i.cfg.Dir)
	return i.failed(err)
}
