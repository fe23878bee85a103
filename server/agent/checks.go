package agent

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/companion/pglog"
	"github.com/heliosdb/helios/wal/relay"
)

// checks observes what operators need to know about a node: its disks, logins, configuration files,
// sessions and replay. It is safe for concurrent use.
type checks struct {
	cfg       Config
	log       *slog.Logger
	clock     func() time.Duration
	pg        *pgctl.Instance
	host      checksHost
	gate      *gate
	relay     *relay.Relay
	files     *walFiles
	probeConn *sharedConn

	mu        sync.Mutex
	startedAt time.Duration // when the server was started or adopted
	condition condition
}

// A checksHost is what checks needs from the agent.
type checksHost interface {
	stateReader
	notifyLeader()
	readNextStart(ctx context.Context) error
}

// latest returns the results of the last checks.
func (ck *checks) latest() condition {
	ck.mu.Lock()
	defer ck.mu.Unlock()
	return ck.condition
}

// change edits the condition. If edit reports news, the leader gets a report at once.
func (ck *checks) change(edit func(*condition) (news bool)) {
	ck.mu.Lock()
	news := edit(&ck.condition)
	ck.mu.Unlock()
	if news {
		ck.host.notifyLeader()
	}
}

// noteStart forgets the results that belong to the previous postmaster.
func (ck *checks) noteStart(at time.Duration) {
	ck.mu.Lock()
	defer ck.mu.Unlock()
	ck.startedAt = at
	ck.condition.admission, ck.condition.replay, ck.condition.config.version = admission{}, "", ""
	ck.condition.frozenReceiver, ck.condition.config.risks = 0, nil
	ck.condition.recovery = recovery{}
}

// noteFailure records why the server has ended or did not start.
func (ck *checks) noteFailure(cause string) {
	log := pglog.PathOf(ck.cfg.DataDir, ck.pg.Output())
	ck.mu.Lock()
	defer ck.mu.Unlock()
	ck.condition.failure, ck.condition.failureLog, ck.condition.upSince = cause, log, 0
}

// noteAnswering drops the last failure when the server has answered for long enough.
func (ck *checks) noteAnswering() {
	ck.mu.Lock()
	defer ck.mu.Unlock()
	switch c, now := &ck.condition, ck.clock(); {
	case c.failure == "":
	case c.upSince == 0:
		c.upSince = now
	case now-c.upSince >= failureMemory:
		c.failure = ""
	}
}

// failureMemory is how long a server must answer until its last failure is no longer reported. A
// server that ends again and again may answer for a moment after each start.
const failureMemory = 3 * time.Second

// checkupInterval is the time between two cheap checks of the node. The expensive checks run when
// the cheap ones show a change.
const checkupInterval = time.Second
