package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
)

const (
	insertRow = "INSERT INTO ledger VALUES ($1, $2)"
	countRows = "SELECT count(*) FROM ledger WHERE id = $1"
)

// soakClients is the number of clients that startClients starts.
const soakClients = 21

// startClients starts clients of all kinds. Each makes a call every few milliseconds until the
// context ends, and finishes its last call.
func (s *soak) startClients(until context.Context, running *sync.WaitGroup) {
	insertStmt, err := s.db.Prepare(insertRow)
	if err != nil {
		panic(err) // Prepare sends nothing, so it cannot fail
	}
	countStmt, err := s.db.Prepare(countRows)
	if err != nil {
		panic(err) // it cannot fail either
	}
	whole := func(int) context.Context { return context.Background() }
	own := func(int) context.Context { return helios.WithSession(context.Background(), helios.NewSession()) }
	for _, kind := range []struct {
		clients int
		session func(turn int) context.Context
		do      func(ctx context.Context)
	}{
		{4, whole, s.writeAndLook},
		{3, own, s.writeAndLook},
		{3, whole, s.transact},
		{2, own, s.transact},
		{2, own, s.writeAndLookInATransaction},
		{2, own, func(ctx context.Context) { s.prepared(ctx, insertStmt, countStmt) }},
		{2, own, s.impatient},
	} {
		for range kind.clients {
			running.Go(func() { pace(until, func(turn int) { kind.do(kind.session(turn)) }) })
		}
	}
	for n := range 3 { // clients that use session IDs, each with its own IDs
		running.Go(func() {
			pace(until, func(turn int) {
				s.writeAndLook(helios.WithSessionID(context.Background(), fmt.Sprintf("user %d of %d", turn%100, n)))
			})
		})
	}
}

// pace calls the function do every 50 milliseconds until the context ends.
func pace(until context.Context, do func(turn int)) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for turn := 0; until.Err() == nil; turn++ {
		do(turn)
		select {
		case <-tick.C:
		case <-until.Done():
		}
	}
}

// writeAndLook writes a row and reads it twice.
func (s *soak) writeAndLook(ctx context.Context) {
	id := s.results.next.Add(1)
	_, err := s.db.ExecContext(ctx, insertRow, id, "w")
	s.results.wrote(id, err)
	for range 2 {
		if err == nil {
			s.look(ctx, s.db, "read", id)
		}
	}
}

// look reads a row that the session has seen.
func (s *soak) look(ctx context.Context, db harness.Executor, what string, id int64) {
	var rows int
	err := db.QueryRowContext(ctx, countRows, id).Scan(&rows)
	s.results.saw(what, id, rows, err)
}

// transact writes two rows in one transaction and reads one of them.
func (s *soak) transact(ctx context.Context) {
	id := s.results.next.Add(1)
	err := insertPair(ctx, s.db, id)
	s.results.wrote(id, err)
	if err == nil {
		s.look(ctx, s.db, "read", id)
	}
}

// writeAndLookInATransaction writes a row and reads it in read-only transactions.
func (s *soak) writeAndLookInATransaction(ctx context.Context) {
	id := s.results.next.Add(1)
	var got int64
	err := s.db.QueryRowContext(ctx, insertRow+" RETURNING id", id, "q").Scan(&got)
	s.results.wrote(id, err)
	if err != nil {
		return
	}
	for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelRepeatableRead} {
		tx, err := s.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true, Isolation: level})
		if err != nil {
			s.results.failed("read-only transaction", err)
			return
		}
		s.look(ctx, tx, "read-only transaction", id)
		if err := tx.Rollback(); err != nil {
			s.results.failed("read-only transaction", err)
		}
	}
}

// prepared is like writeAndLook, but with prepared statements.
func (s *soak) prepared(ctx context.Context, insertStmt, countStmt *sql.Stmt) {
	id := s.results.next.Add(1)
	_, err := insertStmt.ExecContext(ctx, id, "p")
	s.results.wrote(id, err)
	if err != nil {
		return
	}
	var rows int
	err = countStmt.QueryRowContext(ctx, id).Scan(&rows)
	s.results.saw("read", id, rows, err)
}

// impatient makes calls whose context ends at a random moment.
func (s *soak) impatient(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(rand.Int64N(int64(5*time.Millisecond))))
	defer cancel()
	id := s.results.next.Add(1)
	_, err := s.db.ExecContext(ctx, insertRow, id, "i")
	if err == nil {
		s.results.wrote(id, nil)
		return
	}
	s.results.cancelled(id, err)
	if err := s.db.QueryRowContext(ctx, "SELECT count(*) FROM ledger").Scan(new(int)); err != nil {
		s.results.failed("cancelled call", err)
	}
}
