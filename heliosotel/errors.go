package heliosotel

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"

	"github.com/heliosdb/helios"
)

// errorTypes are the values of error.type for errors that do not come from PostgreSQL alone. The
// first that fits applies.
var errorTypes = []struct {
	err  error
	kind string
}{
	{helios.ErrWriteLost, "write_lost"},
	{helios.ErrOutcomeUnknown, "outcome_unknown"},
	{helios.ErrNotCommitted, "not_committed"},
	{helios.ErrSessionLost, "session_lost"},
	{helios.ErrSplitBrain, "split_brain"},
	{helios.ErrNoPrimary, "no_primary"},
	{helios.ErrNoReplica, "no_replica"},
	{helios.ErrClosed, "closed"},
	{pgx.ErrTxCommitRollback, "rolled_back"},
	{context.DeadlineExceeded, "timeout"},
	{context.Canceled, "canceled"},
}

// classify returns error.type, and the SQLSTATE if PostgreSQL has answered with one.
func classify(err error) []attribute.KeyValue {
	if err == nil {
		return nil
	}
	var code []attribute.KeyValue
	answer, answered := errors.AsType[*pgconn.PgError](err)
	if answered {
		code = []attribute.KeyValue{semconv.DBResponseStatusCode(answer.Code)}
	}
	for _, t := range errorTypes {
		if errors.Is(err, t.err) {
			return append(code, semconv.ErrorTypeKey.String(t.kind))
		}
	}
	if answered {
		return append(code, semconv.ErrorTypeKey.String(answer.Code))
	}
	return append(code, semconv.ErrorTypeKey.String(publicTypes.Replace(semconv.ErrorType(err).Value.AsString())))
}

// publicTypes names the driver's errors by package helios, whichever package declares them.
var publicTypes = strings.NewReplacer("*engine.argumentError", "*helios.argumentError", "*router.RouteError", "*helios.RouteError")

// explain returns the text of err for the status of a span; "" if the text may contain data. Messages
// of PostgreSQL and errors about arguments can quote a value. Other errors of the driver are about
// nodes.
func explain(err error) string {
	if _, answered := errors.AsType[*pgconn.PgError](err); answered {
		return ""
	}
	if route, ok := errors.AsType[*helios.RouteError](err); ok {
		return route.Error()
	}
	return ""
}
