package pgctl

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/wait"
)

// BeginStop begins a fast shutdown, or turns a smart one into a fast one. It does not wait.
func (i *Instance) BeginStop() error {
	p, err := i.runningServer()
	if err != nil {
		return err
	}
	return i.failed(p.Signal(Fast.signal()))
}

// EndClients asks all backends and walsenders to end, also those that a signal has stopped.
func (i *Instance) EndClients() error {
	children := i.Children()
	has := func(pid int) bool {
		return slices.ContainsFunc(children, func(c postmaster.Child) bool { return c.PID == pid && c.HasClient() })
	}
	return errors.Join(i.signalChildren(syscall.SIGTERM, has), i.signalChildren(syscall.SIGCONT, has))
}

// releaseLimit is how long ReleaseExits waits for the checkpointer to read the settings.
const releaseLimit = 5 * time.Second

// ReleaseExits lets the sessions of a stopping server end whose last commit waits for a synchronous standby.
//
// A session that ends drops its temporary tables in a transaction (RemoveTempRelationsCallback in namespace.c). No
// signal ends the wait of that commit (die in postgres.c), and no standby can connect any more. But the checkpointer wakes all
// commits when it finds no synchronous_standby_names (SyncRepUpdateSyncStandbysDefined in syncrep.c). It needs its
// own signal, because the postmaster passes none on during a fast shutdown (process_pm_reload_request in postmaster.c).
//
// No commit waits afterwards. So the caller must know that no session can answer its client any more.
func (i *Instance) ReleaseExits(ctx context.Context) (err error) {
	const name = "synchronous_standby_names"
	settings, err := i.conf.Settings()
	if err != nil || settings[name] == "" {
		return err
	}
	defer func() { err = errors.Join(err, i.Configure(map[string]string{name: settings[name]})) }()
	if err := i.Configure(map[string]string{name: ""}); err != nil {
		return err
	}
	children := i.Children()
	err = i.signalChildren(syscall.SIGHUP, func(pid int) bool {
		return slices.ContainsFunc(children, func(c postmaster.Child) bool { return c.PID == pid && c.Is("checkpointer") })
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, releaseLimit, errors.New("the sessions still wait for a synchronous standby"))
	defer cancel()
	return i.failed(wait.Until(ctx, 10*time.Millisecond, func() (bool, error) {
		return !slices.ContainsFunc(i.Children(), postmaster.Child.AwaitsStandby), nil
	}))
}
