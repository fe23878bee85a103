package heliospgx_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

func batch(texts ...string) *pgx.Batch {
	b := new(pgx.Batch)
	for _, text := range texts {
		b.Queue(text)
	}
	return b
}

// A batch takes one round trip, on the node that suits all of its statements.
func TestBatchRunsAsAWhole(t *testing.T) {
	play(t, 2, func(s *stage) {
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		names := func(texts ...string) string {
			b := batch(texts...)
			var all []string
			for _, q := range b.QueuedQueries {
				if q.SQL == where {
					q.QueryRow(func(row pgx.Row) error {
						var name string
						err := row.Scan(&name)
						all = append(all, name)
						return err
					})
				}
			}
			if err := s.pool.SendBatch(s.Context(), b).Close(); err != nil {
				s.Errorf("batch of %q: %v", texts, err)
			}
			return strings.Join(all, " ")
		}
		names(where, where, where)
		var got string
		if n := s.trips(func() { got = names(where, where, where) }); got != "n2 n2 n2" || n != 1 {
			s.Errorf("reads ran on %s in %d round trips, want n2 n2 n2 in one", got, n)
		}
		names(where, insert)
		begun := time.Now()
		if got = names(where, insert); got != "n1" || time.Since(begun) != trip {
			s.Errorf("a read beside a write ran on %s in %v, want n1 in %v", got, time.Since(begun), trip)
		}
	})
}

// After an error, the whole batch has no effect, and later results return the same error.
func TestBatchWithAnError(t *testing.T) {
	play(t, 1, func(s *stage) {
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		s.Handle("INSERT INTO bad", pgfake.Reply{Tag: "INSERT 0 1"})
		s.Node(1).Inject("INSERT INTO bad", 0, pgfake.Fail("23505", "duplicate key"))
		r := s.pool.SendBatch(s.Context(), batch(insert, "INSERT INTO bad", insert))
		if tag, err := r.Exec(); err != nil || tag.RowsAffected() != 1 {
			s.Errorf("first Exec() = %v, %v", tag, err)
		}
		for range 2 {
			if _, err := r.Exec(); code(err) != "23505" {
				s.Errorf("Exec() = %v, want SQLSTATE 23505", err)
			}
		}
		if err := r.Close(); code(err) != "23505" {
			s.Errorf("Close() = %v, want SQLSTATE 23505", err)
		}
	})
}

const other = "INSERT INTO other VALUES (1)"

// A batch is repeated only if it certainly had no effect.
func TestBatchAfterAFault(t *testing.T) {
	shutdown := pgfake.Fault{Err: &pgfake.Error{Severity: "FATAL", Code: "57P01"}}
	void := pgfake.Fault{AtBind: true, Err: &pgfake.Error{Code: "0A000", Routine: "RevalidateCachedQuery"}}
	for name, tt := range map[string]struct {
		texts []string
		fault string // the statement with the fault
		pgfake.Fault
		want  error
		nodes string // those that have executed the second statement
	}{
		"read, connection lost":                             {[]string{where, "SELECT 2"}, where, pgfake.Fault{Then: pgfake.Cut}, nil, "n1"},
		"write, connection lost after the first statement":  {[]string{insert, other}, insert, pgfake.Fault{Then: pgfake.Cut}, helios.ErrOutcomeUnknown, ""},
		"write, connection lost after the second statement": {[]string{insert, other}, other, pgfake.Fault{Then: pgfake.Cut}, helios.ErrOutcomeUnknown, "n1"},
		"write, server shut down before the first result":   {[]string{insert, other}, insert, shutdown, nil, "n1"},
		"write, server shut down after the first result":    {[]string{insert, other}, other, shutdown, nil, "n1"},
		"write, prepared statement is invalid":              {[]string{insert, other}, insert, void, nil, "n1"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, func(s *stage) {
				for _, text := range []string{insert, other} {
					s.Handle(text, pgfake.Reply{Tag: "INSERT 0 1"})
				}
				s.Handle("SELECT 2", pgfake.Row(2))
				if err := s.pool.SendBatch(s.Context(), batch(tt.texts...)).Close(); err != nil {
					s.Fatal(err)
				}
				s.ResetLog()
				for _, n := range s.Nodes() {
					if n.IsPrimary() == (tt.texts[0] == insert) {
						n.Inject(tt.fault, 1, tt.Fault)
					}
				}
				if err := s.pool.SendBatch(s.Context(), batch(tt.texts...)).Close(); !errors.Is(err, tt.want) {
					s.Errorf("Close() = %v, want %v", err, tt.want)
				}
				if nodes := s.executed(tt.texts[1]); nodes != tt.nodes {
					s.Errorf("the second statement ran on %q, want %q", nodes, tt.nodes)
				}
			})
		})
	}
}

// A batch waits like a single write if the former primary refuses it.
func TestBatchWaitsForTheNewPrimary(t *testing.T) {
	play(t, 2, func(s *stage) {
		for _, text := range []string{insert, other} {
			s.Handle(text, pgfake.Reply{Tag: "INSERT 0 1"})
		}
		s.Node(1).SetReadOnly(true)
		defer time.AfterFunc(time.Second, func() { s.Promote(s.Node(2)) }).Stop()
		if err := s.pool.SendBatch(s.Context(), batch(insert, other)).Close(); err != nil {
			s.Error(err)
		}
		if nodes := s.executed(other); nodes != "n2" {
			s.Errorf("the batch ran on %q, want n2", nodes)
		}
	})
}

// The statements of a transaction's batch carry its BEGIN.
func TestBatchInATransaction(t *testing.T) {
	play(t, 1, func(s *stage) {
		s.Handle(insert, pgfake.Reply{Tag: "INSERT 0 1"})
		begun := time.Now()
		for i := range 2 {
			begun = time.Now()
			if err := pgx.BeginFunc(s.Context(), s.pool, func(tx pgx.Tx) error {
				return tx.SendBatch(s.Context(), batch(insert, insert)).Close()
			}); err != nil {
				s.Errorf("transaction %d: %v", i, err)
			}
		}
		if took := time.Since(begun); took != 2*trip {
			s.Errorf("the transaction took %v, want %v", took, 2*trip)
		}
	})
}
