package outcome

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/catalog"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/pool"
)

// Each rule of Outcome applies to single statements and to the COMMIT of a transaction.
func TestOutcomeOfACallWithoutACompleteAnswer(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	set := nodes.New(nodes.Config{Log: log, Addresses: []nodes.Address{{Name: "n1", Config: new(pgx.ConnConfig)}}}) // it is not started
	defer set.Close()
	resolver := NewResolver(set, ledger.New(ledger.Config{}, set, catalog.New(set, catalog.Config{})), 0, log)
	errLimit := errors.New("no answer in time")
	deferred := &pgconn.PgError{Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: "23505"}
	timeout := &pgconn.PgError{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: "25P04"}
	shutdown := &pgconn.PgError{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: fault.CodeAdminShutdown}
	broken := &pool.LostError{Sent: true, Err: io.EOF}
	commit := pool.Call{End: pool.HelperCommit}
	for name, tt := range map[string]struct {
		call          pool.Call
		effect        Effect
		err           error
		write, commit error // results of a single statement and of a transaction; nil for success
		safe          bool  // whether SafeToRetry must return true for both results
	}{
		"reported as committed": {pool.Call{End: pool.HelperCommit, EndTag: "COMMIT"}, CommitsAtEnd, broken, nil, nil, false},
		"committed with a warning": {
			pool.Call{End: pool.HelperCommit, EndTag: "COMMIT", Warned: true}, CommitsAtEnd, broken, fault.ErrOutcomeUnknown, fault.ErrOutcomeUnknown, false,
		},
		"not sent":                         {commit, CommitsAtEnd, &pool.LostError{Err: io.EOF}, io.EOF, fault.ErrNotCommitted, true},
		"refused by the COMMIT":            {pool.Call{End: pool.HelperCommit, Err: deferred}, CommitsAtEnd, broken, deferred, deferred, false},
		"nothing was written":              {commit, CommitsNothing, broken, fault.ErrNotCommitted, fault.ErrNotCommitted, true},
		"server shut down":                 {commit, CommitsAtEnd, &pool.LostError{Sent: true, LastWords: shutdown}, fault.ErrNotCommitted, fault.ErrNotCommitted, true},
		"server shut down after warning":   {commit, CommitsAtEnd, &pool.LostError{Sent: true, Warned: true, LastWords: shutdown}, fault.ErrOutcomeUnknown, fault.ErrOutcomeUnknown, false},
		"transaction timeout":              {commit, CommitsAtEnd, &pool.LostError{Sent: true, LastWords: timeout}, timeout, fault.ErrNotCommitted, false},
		"no answer":                        {commit, CommitsAtEnd, broken, fault.ErrOutcomeUnknown, fault.ErrOutcomeUnknown, false},
		"interrupted":                      {commit, CommitsAtEnd, &pool.InterruptedError{Sent: true, Err: errLimit}, fault.ErrOutcomeUnknown, fault.ErrOutcomeUnknown, false},
		"interrupted before it was sent":   {commit, CommitsAtEnd, &pool.InterruptedError{Err: errLimit}, errLimit, fault.ErrNotCommitted, true},
		"interrupted, nothing was written": {commit, CommitsNothing, &pool.InterruptedError{Sent: true, Err: errLimit}, errLimit, fault.ErrNotCommitted, false},
	} {
		for kind, want := range map[string]error{"single statement": tt.write, "transaction": tt.commit} {
			l := Call{Node: set.All()[0], Session: new(session.State), Answers: &tt.call, Effect: tt.effect, EndsTx: kind == "transaction"}
			got := resolver.Outcome(context.Background(), &l, tt.err)
			if !errors.Is(got, want) {
				t.Errorf("%s, %s: %v, want %v", name, kind, got, want)
			}
			if (tt.safe && !fault.SafeToRetry(got)) || (errors.Is(want, fault.ErrOutcomeUnknown) && fault.SafeToRetry(got)) {
				t.Errorf("%s, %s: SafeToRetry(%v) = %t", name, kind, got, fault.SafeToRetry(got))
			}
		}
	}
}
