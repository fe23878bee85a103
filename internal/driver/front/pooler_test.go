package front_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/front"
)

func TestPoolerDescribesItself(t *testing.T) {
	for want, pooler := range map[string]front.Pooler{
		"":                                     {},
		"a pooler in session mode":             {Found: true},
		"a pooler that does not tell its mode": {Found: true, Shares: true, Assumed: true},
		"PgBouncer 1.26 in transaction mode":   {Found: true, Shares: true, Version: "1.26"},
	} {
		if got := pooler.String(); got != want {
			t.Errorf("String() of %#v = %q, want %q", pooler, got, want)
		}
	}
}

func TestStopEndsAContextWithCauseAndRemedy(t *testing.T) {
	for _, assumed := range []bool{false, true} {
		ctx := front.Pooler{Found: true, Shares: true, Assumed: assumed}.Stop(t.Context(), "LISTEN")
		<-ctx.Done()
		err := ctx.Err()
		if !errors.Is(err, front.ErrNeedsSession) || !strings.Contains(err.Error(), "(LISTEN)") {
			t.Fatalf("Err() = %v, want %v for LISTEN", err, front.ErrNeedsSession)
		}
		if advises := strings.Contains(err.Error(), "pooler=session"); advises != assumed {
			t.Errorf("Err() = %v, want pooler=session in it: %v", err, assumed)
		}
	}
}

func TestGuardChoosesAModeThatThePoolerSupports(t *testing.T) {
	session, tracking := front.Pooler{Found: true}, front.Pooler{Found: true, Shares: true}
	unnamed := front.Pooler{Found: true, Shares: true, Unnamed: true}
	for name, tt := range map[string]struct {
		pooler, guarding front.Pooler
		mode, want       pgx.QueryExecMode
	}{
		"session mode":                {session, front.Pooler{}, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeDescribeExec},
		"tracked prepared statements": {tracking, tracking, pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheStatement},
		"two round trips":             {tracking, tracking, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeCacheDescribe},
		"no prepared statements":      {unnamed, unnamed, pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe},
		"simple protocol":             {unnamed, unnamed, pgx.QueryExecModeSimpleProtocol, pgx.QueryExecModeSimpleProtocol},
	} {
		t.Run(name, func(t *testing.T) {
			config := configFor(t, server{})
			config.DefaultQueryExecMode = tt.mode
			tt.pooler.KeepStateless(config)
			if config.DefaultQueryExecMode != tt.want {
				t.Errorf("the mode is %v, want %v", config.DefaultQueryExecMode, tt.want)
			}
			if got := front.PoolerOf(connect(t, config)); got != tt.guarding {
				t.Errorf("PoolerOf() = %#v, want %#v", got, tt.guarding)
			}
		})
	}
}

func TestErrorsOfPgBouncerAreRecognized(t *testing.T) {
	own := func(message string) error {
		return fmt.Errorf("connecting: %w", &pgconn.PgError{Code: front.OwnCode, Message: message})
	}
	for name, tt := range map[string]struct {
		err                  error
		temporary, parameter bool
	}{
		"no room":                 {own("no more connections allowed (max_client_conn)"), true, false},
		"no server":               {own("server conn crashed?"), true, false},
		"long wait":               {own("query_wait_timeout"), true, false},
		"startup parameter":       {own("unsupported startup parameter: search_path"), false, true},
		"database named server":   {own("no such database: server"), false, false},
		"wrong password":          {own("SASL authentication failed"), false, false},
		"error of PostgreSQL":     {&pgconn.PgError{Code: "57014", Message: "canceling statement due to statement timeout"}, false, false},
		"parameter named timeout": {&pgconn.PgError{Code: front.OwnCode, Message: "unsupported startup parameter: statement_timeout"}, false, true},
		"limit of the user":       {&pgconn.PgError{Code: front.OwnCode, Message: "client connections exceeded (max_user_client_connections)"}, true, false},
		"starting server":         {&pgconn.PgError{Code: front.OwnCode, Message: "the database system is starting up"}, true, false},
		"error of the client":     {errors.New("timeout"), false, false},
	} {
		if got := front.IsTemporary(tt.err); got != tt.temporary {
			t.Errorf("%s: IsTemporary(%v) = %v, want %v", name, tt.err, got, tt.temporary)
		}
		if got := front.RefusesParameter(tt.err); got != tt.parameter {
			t.Errorf("%s: RefusesParameter(%v) = %v, want %v", name, tt.err, got, tt.parameter)
		}
	}
}
