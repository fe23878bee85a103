package agent

import (
	"context"
	"log/slog"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
)

// A mender deals with a server that runs, but would never serve again by itself: its shutdown hangs, or it
// refuses every session for a cause that a restart removes. The mender only stops the server. The agent's next
// step starts it. Only the goroutine of run uses a mender.
type mender struct {
	cfg    Config
	log    *slog.Logger
	clock  func() time.Duration
	pg     *pgctl.Instance
	host   menderHost
	checks *checks

	pid          int // of the postmaster that the next three fields are about
	shutdown     shutdownWatch
	logged       shutdownStep
	refusesSince time.Duration // 0 if it does not refuse for a cause that a restart may remove

	restarted bool // no session was admitted since the mender's last restart, so another one would not help
}

// A menderHost is what a mender needs from the agent.
type menderHost interface {
	stateReader
	serverLocker
	endStopped(ctx context.Context)
}

// run looks after the server until ctx ends.
func (m *mender) run(ctx context.Context) {
	for wait.For(ctx, wait.Next(checkupInterval)) == nil {
		if pid := m.pg.PID(); pid != m.pid {
			m.pid, m.shutdown, m.logged, m.refusesSince = pid, shutdownWatch{}, shutdownWait, 0
			m.noteHanging(false)
		}
		var err error
		switch {
		case m.pid == 0:
		case m.pg.Status() == "stopping":
			if m.shutdown.began == 0 {
				m.shutdown.began = m.clock()
			}
			err = m.withServer(ctx, m.finishShutdown)
		case m.needsRestart():
			err = m.withServer(ctx, m.restart)
		}
		if err != nil && ctx.Err() == nil {
			m.log.WarnContext(ctx, "a step failed and will be repeated", "step", "stop", "error", err)
		}
	}
}

// withServer calls f if the agent may change the postmaster m.pid. It waits for other actions, so the mender
// leaves the agent's own stops alone.
func (m *mender) withServer(ctx context.Context, f func(context.Context) error) error {
	if !m.host.current().assigned {
		return nil
	}
	if err := m.host.lockServer(ctx); err != nil {
		return err
	}
	defer m.host.unlockServer()
	if m.pg.PID() != m.pid {
		return nil
	}
	c, err := m.pg.ControlData(ctx) // the server cannot be asked
	if err != nil || m.cfg.otherCluster(c.SystemID) != "" {
		return err
	}
	return f(ctx)
}

// finishShutdown applies the next remedy to a shutdown.
func (m *mender) finishShutdown(ctx context.Context) error {
	step := m.shutdown.next(m.look(), m.clock())
	// A crash recovery empties them (ResetUnloggedRelations in reinit.c). Those of a standby have no rows.
	losesRows := step == shutdownAbort && !m.cfg.isReplica() && m.pg.Data().HasUnlogged()
	m.noteHanging(losesRows)
	if step == shutdownWait || losesRows {
		return nil
	}
	if step != m.logged {
		m.logged = step
		m.log.WarnContext(ctx, "the shutdown of PostgreSQL does not end", "remedy", string(step))
	}
	switch step {
	case shutdownHurry:
		return m.pg.BeginStop()
	case shutdownClients:
		return m.pg.EndClients()
	case shutdownRelease:
		return m.pg.ReleaseExits(ctx)
	case shutdownFinish:
		m.host.endStopped(ctx)
	case shutdownAbort:
		return m.pg.HardStop(ctx, time.Second)
	case shutdownWait:
	}
	return nil
}

// look returns the state of the shutdown.
func (m *mender) look() shutdownView {
	v := shutdownView{bytes: map[int]uint64{}, checkpointed: m.pg.IsShutDown()}
	for _, c := range m.pg.Children() {
		v.waiting = v.waiting || c.AwaitsStandby()
		v.otherClients = v.otherClients || (c.HasClient() && !c.AwaitsStandby())
		if c.HasClient() || c.Is("checkpointer") || c.Is("startup") {
			v.bytes[c.PID], v.awaitsDisk = c.Bytes, v.awaitsDisk || c.AwaitsDisk()
		}
	}
	return v
}

func (m *mender) noteHanging(hangs bool) {
	m.checks.change(func(c *condition) (news bool) {
		news, c.shutdownHangs = c.shutdownHangs != hangs, hangs
		return news
	})
}

// refusalPatience is how long a server must refuse every session before it is restarted.
const refusalPatience = 10 * time.Second

// needsRestart reports whether the server has refused every session for long enough, and a restart may end that.
func (m *mender) needsRestart() bool {
	last, now := m.checks.latest().admission, m.clock()
	if last.began != 0 && last.refusal == "" {
		m.restarted = false
	}
	// The open sessions of a primary may still work, so its restart must be certain to help.
	helps := last.cause == causeMemory || (last.cause == causeSystem && m.cfg.isReplica())
	// A restart would resume a replay that a user has paused.
	forbidden := m.host.current().facts.Paused || (m.cfg.State != nil && m.cfg.State().Paused)
	switch {
	case !helps || forbidden || m.restarted:
		m.refusesSince = 0
	case m.refusesSince == 0:
		m.refusesSince = now
	}
	return m.refusesSince != 0 && now-m.refusesSince >= refusalPatience
}

// restart begins a fast shutdown, unless the server would not start again.
func (m *mender) restart(ctx context.Context) error {
	if !m.needsRestart() { // the server may have been promoted meanwhile
		return nil
	}
	m.refusesSince = 0
	if err := checkStart(ctx, m.pg); err != nil {
		return err
	}
	m.log.WarnContext(ctx, "restarting PostgreSQL: it refuses every session", "because", m.checks.latest().admission.refusal)
	m.restarted = true
	return m.pg.BeginStop()
}
