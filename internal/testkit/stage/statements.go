package stage

import (
	"context"
	"database/sql"
	"sync"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// Visible is a query for the WAL position up to which a node shows data.
const Visible = "SELECT lsn FROM seen"

// Where is a query for the name of the node that answers it.
const Where = "SELECT name FROM node"

// Insert is a write.
const Insert = "INSERT INTO t VALUES (1)"

// Returning is a write that returns rows.
const Returning = "INSERT INTO t VALUES (1) RETURNING id"

// onlyOnPrimary precedes statements for the primary behind a pooler.
const onlyOnPrimary = "SELECT 1 OPERATOR(pg_catalog./) (NOT (pg_catalog.pg_is_in_recovery() OR " + front.UnconfirmedSQL + "))::pg_catalog.int4"

// AnswerReads registers the answers to the queries [Visible] and [Where]. It also answers
// the query that a reset sends after a function of unknown effect. The database has no dblink, and
// the user must not set up a replication origin.
func (s *Stage) AnswerReads() {
	s.Handle("SELECT pg_catalog.setseed(*", pgfake.Row("", nil, "f"))
	s.HandleFunc(func(n *pgfake.Node, sql string) (pgfake.Reply, bool) {
		switch sql {
		case Visible:
			return pgfake.Row(int64(n.Position().LSN)), true
		case Where:
			return pgfake.Row(n.Name), true
		case onlyOnPrimary:
			if n.IsPrimary() {
				return pgfake.Row(1), true
			}
			return pgfake.Reply{Fault: pgfake.Fail("22012", "division by zero")}, true
		default:
			return pgfake.Reply{}, false
		}
	})
}

// A Queryer is a *sql.DB, a *sql.Conn or a *sql.Tx.
type Queryer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// Exec executes a statement that must not fail.
func (s *Stage) Exec(ctx context.Context, q Queryer, text string, args ...any) {
	s.Helper()
	if _, err := q.ExecContext(ctx, text, args...); err != nil {
		s.Fatalf("Exec(%s) = %v", text, err)
	}
}

// ReadNode runs a read and returns the name of the node that answered.
func (s *Stage) ReadNode(ctx context.Context, q Queryer) string {
	s.Helper()
	return One[string](s, ctx, q, Where)
}

// One returns the only value of a query that must not fail.
func One[V any](s *Stage, ctx context.Context, q Queryer, text string, args ...any) V { //nolint:revive // the stage comes first, like a *testing.T
	s.Helper()
	var v V
	if err := q.QueryRowContext(ctx, text, args...).Scan(&v); err != nil {
		s.Fatalf("QueryRow(%s) = %v", text, err)
	}
	return v
}

// Warm opens connections to all nodes and prepares the given statements, so that later calls
// need no additional round trips.
func (s *Stage) Warm(texts ...string) {
	s.Helper()
	ctx := s.Context()
	for range 2 {
		for _, text := range texts {
			s.Exec(ctx, s.DB, text)
		}
		for _, node := range s.Nodes() {
			s.ReadNode(helios.Node(ctx, node.Name), s.DB)
		}
	}
	for range 2 * len(s.Nodes()) {
		s.ReadNode(ctx, s.DB)
	}
}

// Know has the names in the texts checked in the catalog, as in a program that executes them all the time. A write does
// not wait for that check. Without it, the write affects all tables and asks for its own position.
func (s *Stage) Know(texts ...string) {
	s.Helper()
	for _, text := range append(texts, texts...) {
		s.Driver.Explain(s.Context(), text) //nolint:errcheck // the route does not matter
	}
	s.Pass(0)
}

// Writing starts a background goroutine that writes without a session, with the given pause between
// two writes. The returned function stops the goroutine.
func (s *Stage) Writing(pause time.Duration) (stop func()) {
	ended := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		for {
			select {
			case <-ended:
				return
			case <-time.After(pause):
				s.Exec(s.Context(), s.DB, Insert)
			}
		}
	})
	return func() {
		close(ended)
		writer.Wait()
	}
}
