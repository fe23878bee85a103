package agent

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// An admission is the result of the newest attempt to open a session. Open sessions prove nothing
// about new ones: they continue during a smart shutdown, or while the postmaster is frozen.
type admission struct {
	began   time.Duration // when the attempt began
	refusal string        // why the server refuses every new session; "" if it does not
	denial  string        // why it refuses the companion's session, although it may serve other clients
	cause   refusalCause
}

// A refusalCause is the kind of error with which a server refuses every session.
type refusalCause uint8

const (
	causeNone   refusalCause = iota // it does not refuse, or does not answer at all
	causePhase                      // it starts, recovers or shuts down
	causeMemory                     // a segment of its shared memory was removed; a restart makes new ones
	causeSystem                     // another error of the system, or an internal one; a restart may end it
	causeOther                      // a restart would change nothing, as with a wrong setting or too much load
)

// causeOf classifies an error by its code and its source file, which do not depend on lc_messages.
func causeOf(refused *pgconn.PgError) refusalCause {
	switch {
	case refused.Code == "57P03": // cannot_connect_now
		return causePhase
	case refused.Code == "58P01" && refused.File == "dsm_impl.c": // undefined_file in dsm_impl_posix
		return causeMemory
	case refused.File == "dfmgr.c": // a library does not load
	case strings.HasPrefix(refused.Code, "58"), strings.HasPrefix(refused.Code, "XX"):
		return causeSystem
	}
	return causeOther
}

// mayRecover reports whether a recovery may be the reason why the server has no session.
func (m admission) mayRecover() bool { return m.cause <= causePhase && m.denial == "" }

// admissionOf judges the result of an attempt to open a session. It returns false if the error says
// nothing about the server, for example because a program has deleted the Unix socket.
func admissionOf(err error) (admission, bool) {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
		return admission{}, err == nil
	case refused.Code == "53300", // too_many_connections: the clients would fill the next primary too
		strings.HasPrefix(refused.Code, "28"),                                     // the login is wrong
		refused.Code == "3D000", refused.Code == "55000", refused.Code == "42501": // this database is missing, closed or forbidden (InitPostgres in postinit.c)
		return admission{denial: refused.Message}, true
	}
	return admission{refusal: refused.Message, cause: causeOf(refused)}, true
}

// openSession opens a superuser's session, and records whether the server accepts it.
func (ck *checks) openSession(ctx context.Context) (*pgx.Conn, error) {
	began := ck.clock()
	conn, err := ck.pg.ConnectSafely(ctx)
	if result, ok := admissionOf(err); ok {
		result.began = began
		ck.noteAdmission(result)
	}
	return conn, err
}

// noteAdmission records the result of an attempt, unless that of a later one is known.
func (ck *checks) noteAdmission(result admission) {
	ck.mu.Lock()
	was := ck.condition.admission
	newest := result.began >= max(was.began, ck.startedAt)
	if newest {
		ck.condition.admission = result
	}
	ck.mu.Unlock()
	differs := result.refusal != was.refusal || result.denial != was.denial
	if newest && differs && ck.host.current().process.known {
		ck.host.notifyLeader()
	}
}

// sessionInterval is the time between two tests whether the server accepts a new session. A session
// costs the server some milliseconds. After a failure, the test is repeated every checkupInterval.
const sessionInterval = 5 * time.Second

// sessionPatience is the time limit of that test, in multiples of health_check_timeout. It is long,
// because a busy server starts sessions slowly.
const sessionPatience = 5

// watchSessions tests periodically whether the server accepts a new session.
func (ck *checks) watchSessions(ctx context.Context) {
	for wait.For(ctx, wait.Next(checkupInterval)) == nil {
		known, last := ck.host.current().process.known, ck.latest().admission
		failed := last.refusal != "" || last.denial != ""
		if known && (failed || ck.clock()-last.began >= sessionInterval) {
			ck.testSession(ctx)
		}
	}
}

func (ck *checks) testSession(parent context.Context) {
	limit, began := sessionPatience*ck.cfg.HealthTimeout, ck.clock()
	ctx, cancel := context.WithTimeoutCause(parent, limit, errSilent)
	defer cancel()
	conn, err := ck.openSession(ctx)
	switch {
	case err == nil:
		ck.measureActivity(ctx, conn)
		conn.Close(ctx) //nolint:errcheck // it was only queried
	case !showsLife(err) && parent.Err() == nil:
		ck.noteAdmission(admission{began: began, refusal: "no answer within " + limit.String()})
	}
}

// leaveStoppingServer closes the companion's sessions if the server shuts down, because a smart
// shutdown waits for them. The next probe then finds that the server refuses new sessions.
func (a *Agent) leaveStoppingServer() {
	if a.pg.Status() == "stopping" {
		a.probeConn.close()
		a.actionConn.close()
	}
}

// problem returns why the server refuses every new session; "" if it does not.
func (m admission) problem() string {
	if m.refusal != "" {
		return "PostgreSQL accepts no new sessions: " + m.refusal
	}
	return ""
}

// finding returns the problem of a node whose server refuses every new session.
func (m admission) finding(node string) topology.Problem {
	fix := "see PostgreSQL's log, and correct the cause; helios restart --force " + node + " restarts a replica, and pg_ctl stop -m fast a primary"
	if m.cause == causePhase {
		fix = "see PostgreSQL's log; wait for the end of the recovery or the shutdown"
	}
	return topology.Problem{Code: "refuses_sessions", What: m.problem(), Fix: fix}
}
