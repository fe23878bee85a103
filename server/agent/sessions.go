package agent

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/wait"
)

// An admission is the result of the newest attempt to open a session. Open sessions prove nothing
// about new ones: they continue during a smart shutdown, or while the postmaster is frozen.
type admission struct {
	began   time.Duration // when the attempt began
	refusal string        // why the server refuses every new session; "" if it does not
	denial  string        // why it refuses the companion's session, although it may serve other clients
}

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
	return admission{refusal: refused.Message}, true
}

// openSession opens a superuser's session, and records whether the server accepts it.
func (a *Agent) openSession(ctx context.Context) (*pgx.Conn, error) {
	began := a.clock()
	conn, err := a.pg.ConnectSafely(ctx)
	if result, ok := admissionOf(err); ok {
		result.began = began
		a.noteAdmission(result)
	}
	return conn, err
}

// noteAdmission records the result of an attempt, unless that of a later one is known.
func (a *Agent) noteAdmission(result admission) {
	a.mu.Lock()
	defer a.mu.Unlock()
	was := a.condition.admission
	if result.began < max(was.began, a.process.startedAt) {
		return
	}
	a.condition.admission = result
	if a.process.known && (result.refusal != was.refusal || result.denial != was.denial) {
		a.notifyLeaderLocked()
	}
}

// sessionInterval is the time between two tests whether the server accepts a new session. A session
// costs the server some milliseconds. After a failure, the test is repeated every checkupInterval.
const sessionInterval = 5 * time.Second

// sessionPatience is the time limit of that test, in multiples of health_check_timeout. It is long,
// because a busy server starts sessions slowly.
const sessionPatience = 5

// watchSessions tests periodically whether the server accepts a new session.
func (a *Agent) watchSessions(ctx context.Context) {
	for wait.For(ctx, wait.Next(checkupInterval)) == nil {
		a.mu.Lock()
		last, known := a.condition.admission, a.process.known
		a.mu.Unlock()
		if known && (last.refusal != "" || last.denial != "" || a.clock()-last.began >= sessionInterval) {
			a.testSession(ctx)
		}
	}
}

func (a *Agent) testSession(parent context.Context) {
	limit, began := sessionPatience*a.cfg.HealthTimeout, a.clock()
	ctx, cancel := context.WithTimeoutCause(parent, limit, errSilent)
	defer cancel()
	conn, err := a.openSession(ctx)
	switch {
	case err == nil:
		a.measureActivity(ctx, conn)
		conn.Close(ctx) //nolint:errcheck // it was only queried
	case !showsLife(err) && parent.Err() == nil:
		a.noteAdmission(admission{began: began, refusal: "no answer within " + limit.String()})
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

// refusalLocked returns why the server refuses every new session; "" if it does not.
func (a *Agent) refusalLocked() string {
	if why := a.condition.admission.refusal; why != "" {
		return "PostgreSQL accepts no new sessions: " + why
	}
	return ""
}
