package stage

import (
	"context"
	"database/sql"
	"testing/synctest"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/wal"
)

// Session returns a sql.Conn. The test must close it.
func (s *Stage) Session() *sql.Conn {
	s.Helper()
	conn, err := s.DB.Conn(s.Context())
	if err != nil {
		s.Fatalf("db.Conn() = %v", err)
	}
	return conn
}

// Finish closes conn and waits until the driver has handled that.
func (s *Stage) Finish(conn *sql.Conn) {
	s.Helper()
	if err := conn.Close(); err != nil {
		s.Errorf("Close() = %v", err)
	}
	synctest.Wait()
}

// NewSession returns a context with a new session.
func (s *Stage) NewSession() context.Context {
	return helios.WithSession(s.Context(), helios.NewSession())
}

// WithTokenOf returns a context with a new session, which starts from the token of ctx's session. The
// token is converted to text and parsed again.
func WithTokenOf(s *Stage, ctx context.Context) context.Context { //nolint:revive // the stage comes first, like a *testing.T
	token, err := helios.ParseToken(TokenOf(ctx).String())
	if err != nil {
		s.Fatal(err)
	}
	session := helios.NewSession()
	session.Advance(token)
	return helios.WithSession(s.Context(), session)
}

// SessionReads are the ways in which a session can read. Each returns the result of the query
// [Visible].
var SessionReads = map[string]func(ctx context.Context, s *Stage) wal.LSN{
	"single statement": func(ctx context.Context, s *Stage) wal.LSN { return s.Seen(ctx, s.DB) },
	"several statements": func(ctx context.Context, s *Stage) wal.LSN {
		return wal.LSN(One[int64](s, ctx, s.DB, Visible+"; "+Visible))
	},
	"on a sql.Conn": func(ctx context.Context, s *Stage) wal.LSN {
		conn := s.Session()
		defer s.Finish(conn)
		return s.Seen(ctx, conn)
	},
	"on a sql.Conn with state": func(ctx context.Context, s *Stage) wal.LSN {
		conn := s.Session()
		defer s.Finish(conn)
		s.Exec(ctx, conn, "SET work_mem = '1MB'")
		return s.Seen(ctx, conn)
	},
	"with a hint for the primary": func(ctx context.Context, s *Stage) wal.LSN { return s.Seen(helios.Primary(ctx), s.DB) },
	"with consistency=strong": func(ctx context.Context, s *Stage) wal.LSN {
		return s.Seen(helios.WithConsistency(ctx, helios.Strong), s.DB)
	},
	"in a transaction": func(ctx context.Context, s *Stage) wal.LSN {
		return s.SeenInTx(ctx, &sql.TxOptions{}, (*sql.Tx).Commit)
	},
	"in a transaction that is rolled back": func(ctx context.Context, s *Stage) wal.LSN {
		return s.SeenInTx(ctx, &sql.TxOptions{}, (*sql.Tx).Rollback)
	},
	"in a read-only transaction": func(ctx context.Context, s *Stage) wal.LSN {
		return s.SeenInTx(ctx, &sql.TxOptions{ReadOnly: true}, (*sql.Tx).Commit)
	},
	"in a read-only transaction with one snapshot that is rolled back": func(ctx context.Context, s *Stage) wal.LSN {
		return s.SeenInTx(ctx, &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead}, (*sql.Tx).Rollback)
	},
}

// Seen returns the WAL position up to which a read sees data.
func (s *Stage) Seen(ctx context.Context, q Queryer) wal.LSN {
	s.Helper()
	return wal.LSN(One[int64](s, ctx, q, Visible))
}

// SeenInTx is like Seen, but reads in a transaction. end commits the transaction or rolls it back.
func (s *Stage) SeenInTx(ctx context.Context, opts *sql.TxOptions, end func(*sql.Tx) error) wal.LSN {
	s.Helper()
	tx, err := s.DB.BeginTx(ctx, opts)
	if err != nil {
		s.Fatal(err)
	}
	seen := s.Seen(ctx, tx)
	if err := end(tx); err != nil {
		s.Errorf("the end of the transaction: %v", err)
	}
	return seen
}
