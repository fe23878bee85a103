package outcome

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// A Call is a single statement, a statement in a transaction, or the COMMIT of a transaction.
type Call struct {
	Node    *nodes.Node
	Session *session.State // the session whose later reads must see the writes
	Answers *pool.Call     // those that have arrived
	Effect  Effect
	EndsTx  bool // whether the call is the COMMIT of a transaction of database/sql
	Listens bool // whether the connection may have executed LISTEN

	ID            pool.Identity // the transaction; zero if it is not known completely
	PID           uint32        // process ID of the server process that executed the call
	OwnSyncCommit bool          // whether the transaction may have set synchronous_commit
	Mode          pool.CommitMode

	// AbsentFrom is set by Outcome if the current primary lacks the transaction, but a later one may have it.
	AbsentFrom   *History
	unresolvable error // set when the outcome cannot be determined
}

// An Effect says what a call can have changed when it ends without its complete answer.
type Effect uint8

// The effects, from the least to the greatest.
const (
	ReadsOnly       Effect = iota // a read: it can be repeated
	CommitsNothing                // a statement in an open transaction, or the COMMIT of a transaction that wrote nothing
	ChangesSession                // a statement such as SET: its effects end with the connection
	CommitsAtEnd                  // a write that commits all its changes together, or none
	CommitsOnTheWay               // a write that may commit a part of its changes earlier, such as CALL or VACUUM
)

// Outcome returns the result of a call that ended with err, without its complete answer. It is
// the only place that decides this, for single statements and for transactions. The result nil
// proves that the call has committed, and ErrNotCommitted proves that it has not.
//
// The first rule that applies decides:
//
//	a time limit has passed                          see interruptedOutcome
//	the server has reported success                  success: only the answer to a later query is missing
//	nothing was sent                                 an error that is safe to retry
//	the server has answered with an error            that error
//	the call could not commit anything               the connection error, or ErrNotCommitted
//	COMMIT was not sent, or there was no write       ErrNotCommitted
//	the server ended the session before the commit   ErrNotCommitted
//	the transaction ID is known                      resolve asks the primary
//	otherwise                                        ErrOutcomeUnknown
//
// The caller has already given the connection back, because resolve may need one.
func (c *Resolver) Outcome(ctx context.Context, l *Call, err error) error {
	lost, ok := errors.AsType[*pool.LostError](err)
	if !ok {
		return c.interruptedOutcome(ctx, l, err)
	}
	switch answer := l.answer(lost); {
	case succeeded(l.Answers) && l.Effect <= CommitsNothing:
		if l.Session != nil {
			c.ledger.SawOutside(l.Session)
		}
		return nil
	case succeeded(l.Answers):
		c.ledger.WroteAtUnknownLSN(l.Node, l.Session, l.Mode)
		return nil
	case !lost.Sent:
		return l.withoutEffect(false, lost)
	case answer != nil:
		return answer
	case l.Effect == ReadsOnly:
		return l.withoutEffect(true, lost)
	case l.Effect == CommitsNothing, l.Effect == ChangesSession, l.Answers.Withheld, l.wroteNothing():
		return fault.Sent(l.Node.Name(), fmt.Errorf("%w: %w", fault.ErrNotCommitted, lost))
	case lost.Unexecuted, l.Effect == CommitsAtEnd && l.endedBeforeCommit(lost):
		return fault.Sent(l.Node.Name(), fmt.Errorf("%w: %w", fault.ErrNotCommitted, lost.LastWords))
	}
	switch c.resolve(ctx, l) {
	case statusCommitted:
		return nil
	case statusAborted:
		return fault.Sent(l.Node.Name(), fmt.Errorf("%w: %w", fault.ErrNotCommitted, lost))
	case statusUnknown:
	}
	c.ledger.MayHaveWritten(l.Node, l.Session)
	if l.unresolvable != nil {
		return fault.Unknown(l.Node.Name(), fmt.Errorf("%w; %w", lost, l.unresolvable))
	}
	return fault.Unknown(l.Node.Name(), lost)
}

// interruptedOutcome returns the result of a call for which the driver has stopped waiting. The
// server may still be executing it. interruptedOutcome must not read l.Answers, because the
// connection may already be in use again.
func (c *Resolver) interruptedOutcome(ctx context.Context, l *Call, err error) error {
	wasSent := true
	if cut, ok := errors.AsType[*pool.InterruptedError](err); ok {
		if wasSent, err = cut.Sent, cut.Err; cut.Withheld {
			return fault.Sent(l.Node.Name(), fmt.Errorf("%w: %w", fault.ErrNotCommitted, fault.Interrupted(ctx, err)))
		}
	}
	err = fault.Interrupted(ctx, err)
	if !wasSent || l.Effect <= CommitsNothing {
		return l.withoutEffect(wasSent, err)
	}
	c.ledger.MayHaveWritten(l.Node, l.Session)
	return fault.Unknown(l.Node.Name(), err)
}

// wroteNothing reports whether the server has said after the last statement that the transaction has no ID.
func (l *Call) wroteNothing() bool {
	return l.Effect == CommitsAtEnd && l.ID.XID == 0 && l.ID.At.LSN != 0
}

// withoutEffect returns the error for a call that has committed nothing. For the COMMIT of a
// transaction it is ErrNotCommitted, because the server rolls the whole transaction back.
func (l *Call) withoutEffect(wasSent bool, err error) error {
	if l.EndsTx {
		err = fmt.Errorf("%w: %w", fault.ErrNotCommitted, err)
	}
	return &router.RouteError{Node: l.Node.Name(), Sent: wasSent, Err: err}
}

// Failed reports whether the call has an error which means that the statement had no effect. It
// returns false if only the driver's query after the commit has failed.
func Failed(call *pool.Call) bool {
	switch {
	case call.Err == nil:
		return false
	case call.End != pool.HelperNone:
		return call.EndTag != "COMMIT"
	case call.Identify, call.Look:
		// With Identify, the error has failed the transaction. With Look, the position of the read is
		// unknown.
		return true
	default:
		return call.ErrAt != pool.StageAfter || !call.Completed
	}
}

// succeeded reports whether the server had reported success before the connection broke. Only the
// answer to a later query of the driver is missing then.
func succeeded(call *pool.Call) bool {
	switch {
	case call.Warned || call.Unconfirmed:
		return false
	case call.End != pool.HelperNone:
		return call.EndTag == "COMMIT"
	default:
		return call.Answered && !Failed(call)
	}
}

// answer returns the server's error if that error is the result of the call. Otherwise it returns
// nil. There are two such errors:
//   - The ERROR of a write or COMMIT that arrived before the connection broke. The ERROR of a read
//     does not count, because another node may answer the read.
//   - The FATAL error with which the server ended the session because of the statement, such as
//     25P04 for transaction_timeout. It counts for a read too.
func (l *Call) answer(lost *pool.LostError) *pgconn.PgError {
	refused := l.Answers.Err
	switch {
	case l.Effect != ReadsOnly && refused != nil && refused.SeverityUnlocalized == "ERROR" && Failed(l.Answers):
		return refused
	case !l.EndsTx && l.endedBeforeCommit(lost) && !fault.EndsAnySession(lost.LastWords):
		return lost.LastWords
	default:
		return nil
	}
}

// endedBeforeCommit reports whether the server ended the session with a FATAL error before the
// commit at the end of the call. PostgreSQL can end a session while a statement runs, but not
// during a commit. The exception is a commit that waits for standbys, for which it sends a
// warning.
//
// The result proves nothing for statements that can commit earlier, such as CALL.
func (l *Call) endedBeforeCommit(lost *pool.LostError) bool {
	call := l.Answers
	if call.End == pool.HelperNone && call.Completed && l.Listens {
		// The Sync may have committed: the server can end a session while it sends notifications after
		// the commit.
		return false
	}
	return lost.LastWords != nil && !lost.Warned && call.EndTag != "COMMIT" && !call.Answered
}
