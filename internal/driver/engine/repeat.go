package engine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/internal/wait"
)

// maxTxAttempts is the maximum number of times that RepeatTx runs a transaction.
const maxTxAttempts = 10

// txPauses limit the random time for which RepeatTx waits before it runs a transaction again.
var txPauses = wait.Backoff{First: 10 * time.Millisecond, Longest: time.Second}

// RepeatTx calls run, which executes a transaction, until the transaction has committed or must not
// be repeated. readOnly means that the caller has asked for a read-only transaction.
func RepeatTx(ctx context.Context, readOnly bool, run func() error) error {
	for attempt := 1; ; attempt++ {
		err := run()
		if err == nil || !mayRepeatTx(err, readOnly) {
			return err
		}
		if attempt == maxTxAttempts {
			return fmt.Errorf("helios: the transaction failed %d times: %w", attempt, err)
		}
		limit := txPauses.After(attempt - 1)
		if ended := wait.For(ctx, rand.N(limit)); ended != nil {
			return fmt.Errorf("%w; last attempt: %w", ended, err)
		}
	}
}

// A serverError is a *pgconn.PgError, or its counterpart in a dialect.
type serverError interface {
	error
	SQLState() string
}

// mayRepeatTx reports whether a transaction that failed with err had no effect and may succeed if it
// is run again.
func mayRepeatTx(err error, readOnly bool) bool {
	switch {
	case errors.Is(err, session.ErrOnlyRead):
		return readOnly // it writes nothing that depends on the lost data
	case errors.Is(err, fault.ErrOutcomeUnknown), errors.Is(err, fault.ErrWriteLost), errors.Is(err, fault.ErrClosed):
		return false
	case errors.Is(err, fault.ErrNoPrimary), errors.Is(err, fault.ErrNoReplica), errors.Is(err, fault.ErrSplitBrain):
		return false // the statement has already waited for failover_wait
	}
	if refused, ok := errors.AsType[serverError](err); ok {
		switch refused.SQLState() {
		case fault.CodeSerialization, fault.CodeDeadlock:
			return true
		case fault.CodeReadOnly: // the former primary refuses writes, unless the caller has asked for a read-only transaction
			return !readOnly
		}
	}
	return fault.SafeToRetry(err)
}
