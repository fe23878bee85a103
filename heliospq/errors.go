package heliospq

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/lib/pq"
	"github.com/lib/pq/pqerror"

	"github.com/heliosdb/helios"
)

// ownErrors say more than the error of the server that they may wrap, for example that a write may have happened.
var ownErrors = []error{
	helios.ErrNoPrimary, helios.ErrNoReplica, helios.ErrSessionLost, helios.ErrOutcomeUnknown, helios.ErrNotCommitted,
	helios.ErrWriteLost, helios.ErrSplitBrain, helios.ErrClosed, context.Canceled, context.DeadlineExceeded,
}

// convertError returns what lib/pq would return for err, which may be nil. sql is the text of the statement.
func convertError(err error, sql string) error {
	if err == nil {
		return nil
	}
	refused, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, pgx.ErrTxCommitRollback):
		return pq.ErrInFailedTransaction
	case !ok:
		return err
	case slices.ContainsFunc(ownErrors, func(own error) bool { return errors.Is(err, own) }):
		return &ownError{err, serverError(refused, sql)}
	default: // also a refused login
		return serverError(refused, sql)
	}
}

// An ownError is an error of helios in which errors.As also finds the *pq.Error of its cause.
type ownError struct {
	error
	cause *pq.Error
}

func (e *ownError) Unwrap() []error { return []error{e.error, e.cause} }

// serverError returns e as lib/pq reports it.
func serverError(e *pgconn.PgError, sql string) *pq.Error {
	number := func(n int32) string {
		if n == 0 {
			return ""
		}
		return strconv.Itoa(int(n))
	}
	converted := &pq.Error{
		Severity: e.Severity, Code: pqerror.Code(e.Code), Message: e.Message, Detail: e.Detail, Hint: e.Hint,
		Position: number(e.Position), InternalPosition: number(e.InternalPosition), InternalQuery: e.InternalQuery, Where: e.Where,
		Schema: e.SchemaName, Table: e.TableName, Column: e.ColumnName, DataTypeName: e.DataTypeName, Constraint: e.ConstraintName,
		File: e.File, Line: number(e.Line), Routine: e.Routine,
	}
	// Error and ErrorWithDetail show the position in the statement, which lib/pq keeps in a field that is not exported.
	if f := reflect.ValueOf(converted).Elem().FieldByName("query"); f.Kind() == reflect.String {
		*(*string)(f.Addr().UnsafePointer()) = sql
	}
	return converted
}
