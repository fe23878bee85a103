package front

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Mode is the mode of poolers that a DSN names. It has the values of helios.PoolerMode.
type Mode uint8

// The modes.
const (
	Auto Mode = iota
	Session
	Transaction
)

// A Pooler describes a program that accepts connections itself, and has its own connections to servers.
type Pooler struct {
	Found   bool
	Shares  bool   // whether it may be in transaction mode
	Assumed bool   // whether neither the pooler nor the DSN has named the mode
	Unnamed bool   // whether Shares is set and the pooler may not keep track of prepared statements
	Splits  bool   // whether it sends reads to standbys by itself; it may be set without Found
	Version string // of PgBouncer; "" if it is not known
}

// poolerOf returns the pooler of conn, whose backend has the given process ID. A pooler invents the ID in
// BackendKeyData, so that it gets the cancel requests. PgBouncer 1.26 describes itself in parameters
// (https://www.pgbouncer.org/changelog.html).
func poolerOf(conn *pgconn.PgConn, pid uint32, stated Mode) Pooler {
	if (pid == 0 || pid == conn.PID()) && stated != Transaction {
		return Pooler{}
	}
	mode := conn.ParameterStatus("pgbouncer.pool_mode")
	p := Pooler{Found: true, Version: conn.ParameterStatus("pgbouncer.version"), Assumed: mode == "" && stated == Auto}
	p.Shares = stated == Transaction || (mode != "session" && (mode != "" || stated != Session))
	p.Unnamed = p.Shares && cmp.Or(conn.ParameterStatus("pgbouncer.max_prepared_statements"), "0") == "0"
	return p
}

// String describes the pooler for people. It is "" if there is none.
func (p Pooler) String() string {
	name := "a pooler"
	if p.Version != "" {
		name = "PgBouncer " + p.Version
	}
	switch {
	case p.Splits:
		return SplittingPooler
	case !p.Found:
		return ""
	case p.Assumed:
		return name + " that does not tell its mode"
	case p.Shares:
		return name + " in transaction mode"
	default:
		return name + " in session mode"
	}
}

// ErrNeedsSession means that a pooler in transaction mode is in the way of a statement.
var ErrNeedsSession = errors.New("it needs a session of the server, which the pooler shares with other clients")

// Refuse returns the error for something that needs a session of the server.
func (p Pooler) Refuse(what string) error {
	remedy := "use SET LOCAL, pg_advisory_xact_lock or ON COMMIT DROP in a transaction, ALTER ROLE … SET, or a connection string without the pooler"
	if p.Assumed {
		remedy += "; if the pooler is in session mode, add pooler=session"
	}
	return fmt.Errorf("refused behind %s (%s): %w: %s", p, what, ErrNeedsSession, remedy)
}

// KeepStateless changes config for a connection that the application may use through pgx. pgx then executes no statement of
// another client, and PoolerOf works for the connection.
func (p Pooler) KeepStateless(config *pgx.ConnConfig) {
	if !p.Shares {
		return
	}
	if mode := config.DefaultQueryExecMode; mode == pgx.QueryExecModeDescribeExec || (mode == pgx.QueryExecModeCacheStatement && p.Unnamed) {
		config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
		config.DescriptionCacheCapacity = max(config.DescriptionCacheCapacity, 1)
	}
	after := config.AfterConnect
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		conn.CustomData()[poolerKey] = p
		if after == nil {
			return nil
		}
		return after(ctx, conn)
	}
}

// poolerKey is the key of the Pooler in the custom data of a connection for which KeepStateless was called.
const poolerKey = "helios_pooler"

// PoolerOf returns the pooler for which conn is kept stateless. It is the zero Pooler if there is none.
func PoolerOf(conn *pgx.Conn) Pooler {
	p, _ := conn.PgConn().CustomData()[poolerKey].(Pooler)
	return p
}

// Stop is for a tracer of pgx. It returns a context that has ended with the error of Refuse, so that pgx sends nothing.
func (p Pooler) Stop(ctx context.Context, what string) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return refused{ctx, p.Refuse(what)}
}

// refused is a context that has ended with err, which pgconn returns (newContextAlreadyDoneError in errors.go).
type refused struct {
	context.Context //nolint:containedctx // it is a context itself
	err             error
}

// Err implements context.Context.
func (r refused) Err() error { return r.err }

// OwnCode is the SQLSTATE of all errors of PgBouncer itself (send_pooler_error in proto.c).
const OwnCode = "08P01"

// RefusesParameter reports whether PgBouncer has refused a login because of a startup parameter.
func RefusesParameter(err error) bool {
	answer, ok := errors.AsType[*pgconn.PgError](err)
	return ok && answer.Code == OwnCode && strings.HasPrefix(answer.Message, "unsupported startup parameter")
}

// IsTemporary reports whether PgBouncer has refused a login or ended a connection because it has no
// server or no room at the moment. The texts are those of client.c, janitor.c and objects.c. PgBouncer 1.18 also passes
// the refusals of a starting server on with its own code.
func IsTemporary(err error) bool {
	answer, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || answer.Code != OwnCode || RefusesParameter(err) { // the name of the parameter may contain any word
		return false
	}
	inMessage := func(part string) bool { return strings.Contains(answer.Message, part) }
	lasting := []string{"no such ", "does not exist", "authentication failed", "is not permitted to log in"} // beside names with any words
	temporary := []string{
		"server", "timeout", "no more connections", "connections exceeded", "shutting down", "is disabled", "cannot connect", "the database system is",
	}
	return !slices.ContainsFunc(lasting, inMessage) && slices.ContainsFunc(temporary, inMessage)
}

// TookTooLong reports whether PgBouncer has ended a connection because its statement has exceeded query_timeout
// (pool_server_maint in janitor.c). The server goes on executing it, and another attempt would take as long.
func TookTooLong(err error) bool {
	answer, ok := errors.AsType[*pgconn.PgError](err)
	return ok && answer.Code == OwnCode && answer.Message == "query timeout"
}

// IsBusy is like IsTemporary, but only for the refusals that say nothing about the server, and leave other
// connections to the pooler working.
func IsBusy(err error) bool {
	answer, ok := errors.AsType[*pgconn.PgError](err)
	return ok && IsTemporary(err) && slices.ContainsFunc(
		[]string{"no more connections", "client connections exceeded", "query_wait_timeout", "query_timeout", "pooler is shutting down", `database "`},
		func(start string) bool { return strings.HasPrefix(answer.Message, start) })
}
