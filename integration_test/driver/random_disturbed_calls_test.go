package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// disturbedSchema adds two tables to worldSchema. Another program changes the first. The second has
// no unique key, so that a doubled write succeeds and is found.
const disturbedSchema = `
CREATE TABLE changing AS SELECT g AS id, g AS v, g AS last FROM generate_series(1, 3) g;
CREATE TABLE receipts (token int, text int)`

// A columnType is a type of changing.v. A statement with the parameter of an earlier type either
// refuses a value, or stores it unchanged. Otherwise the result in pgx would depend on its cache.
type columnType struct {
	name, using string
	value       func(n int) any
}

// The types int, real and date have the same size, so the server cannot tell their binary values apart.
var columnTypes = []columnType{
	{"int", "id", func(n int) any { return n }},
	{"bigint", "id", func(n int) any { return int64(n) << 32 }},
	{"real", "id", func(n int) any { return float64(n) }},
	{"numeric", "id", func(n int) any { return n }},
	{"text", "id", func(n int) any { return strconv.Itoa(n) }},
	{"date", "date '2000-01-01' + id", func(n int) any { return time.Date(2000, 1, 1+n, 0, 0, 0, 0, time.UTC) }},
}

// In these statements, $1 is a value of v if it follows "v = ", and otherwise an ID.
var (
	changingReads = []string{
		"SELECT v FROM changing WHERE id = $1",
		"SELECT * FROM changing WHERE id <= $1 ORDER BY id",
		// These differ only in their results.
		"SELECT id + 10 FROM changing WHERE id = $1",
		"SELECT id + 20 FROM changing WHERE id = $1",
		"SELECT id + 30 FROM changing WHERE id = $1",
	}
	changingStatements = append([]string{
		"SELECT count(*) FROM changing WHERE v = $1",
		"UPDATE changing SET v = $1 WHERE id = 1",
		"UPDATE changing SET v = $1 WHERE id = 2 RETURNING v",
	}, changingReads[:3]...)
)

// usingChanging returns a step with one or two of the texts. It uses database/sql, or else the
// methods of pgx. The arguments are in the second line of its name.
func (p *disturbedProgram) usingChanging(ctx context.Context, texts []string, onlySQL bool) step {
	var all []pgxStatement
	for range 2 {
		s := pgxStatement{pick(p.random, texts...), []any{1 + p.random.IntN(3)}}
		if strings.Contains(s.sql, "v = $1") {
			s.args[0] = p.column.value(1 + p.random.IntN(3))
		}
		all = append(all, s)
	}
	first, choice := all[0], p.random.IntN(4)
	switch {
	case onlySQL || choice < 2:
		s := asking(ctx, first.sql, !strings.HasPrefix(first.sql, "SELECT") && choice == 0, first.args...)
		return step{fmt.Sprintf("%s\n\twith %v", first.sql, first.args), s.take}
	case choice == 2:
		return step{fmt.Sprintf("%s\n\twith %v in pool.Query", first.sql, first.args), func(s *side) answer {
			rows, _ := s.pool.Query(ctx, first.sql, first.args...)
			return answer{}.add(rows)
		}}
	}
	return step{fmt.Sprintf("%s; %s\n\twith %v, %v in a batch", first.sql, all[1].sql, first.args, all[1].args), func(s *side) (a answer) {
		batch := sendAll(ctx, s.pool, all...)
		for range all {
			rows, _ := batch.Query()
			a = a.add(rows)
		}
		if err := batch.Close(); err != nil && a.problem == "" {
			return answer{problem: problem(err)}
		}
		return a
	}}
}

// add returns a with the rows of pgx, or only the first problem.
func (a answer) add(rows pgx.Rows) answer {
	values, err := pgx.CollectRows(rows, pgx.CollectableRow.Values)
	switch {
	case a.problem != "":
		return a
	case err != nil:
		return answer{problem: problem(err)}
	}
	return answer{rows: append(a.rows, values...)}
}

// A crowd is a group of callers that use helios during a disturbance. Their results do not depend
// on each other: they read the table changing, and add rows to receipts.
type crowd struct {
	p       *disturbedProgram
	waiting [][]*crowdCall // the calls of each caller that has not started
	started []*crowdCall
	running sync.WaitGroup
}

const (
	crowdSize     = 2 * connsOfNode // so that reads share round trips
	callsOfCaller = 8
)

// A crowdCall is a read or a write of a crowd.
type crowdCall struct {
	step
	receipt *receipt // nil for a read
	got     answer
	right   []answer // the answers of pgx to a read
}

// A receipt is a row that a caller tries to add.
type receipt struct {
	token, text int
	err         error // of the write
}

func newCrowd(t *testing.T, p *disturbedProgram) *crowd {
	t.Helper()
	ctx, c := pgtest.Context(t), &crowd{p: p, waiting: make([][]*crowdCall, crowdSize)}
	t.Cleanup(c.running.Wait)
	for i := range crowdSize * callsOfCaller {
		call := &crowdCall{}
		switch choice := p.random.IntN(8); {
		case choice < 3 || i == 0: // fillDuringWrites needs a write
			call.receipt = &receipt{token: p.calls + i, text: p.random.IntN(3)}
			call.step = call.receipt.adding(ctx, choice == 0)
		case choice == 3:
			call.step = inReadOnlyTx(ctx, p.usingChanging(ctx, changingReads, true))
		default:
			call.step = p.usingChanging(ctx, changingReads, false)
		}
		c.waiting[i%crowdSize] = append(c.waiting[i%crowdSize], call)
	}
	p.calls += crowdSize * callsOfCaller
	return c
}

// inReadOnlyTx returns a step that executes s in a transaction of its own.
func inReadOnlyTx(ctx context.Context, s step) step {
	return step{s.name + " in a read-only transaction", func(on *side) answer {
		if a := beginning(ctx, &sql.TxOptions{ReadOnly: true}).take(on); a.problem != "" {
			return a
		}
		defer closing(ctx).take(on)
		return s.take(on)
	}}
}

// adding returns a step that adds the row, and then counts it.
func (r *receipt) adding(ctx context.Context, inTx bool) step {
	insert := fmt.Sprintf("INSERT INTO receipts VALUES ($1, %d)", r.text)
	write := func(db *sql.DB) error {
		if !inTx {
			_, err := db.ExecContext(ctx, insert, r.token)
			return err
		}
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if _, err := tx.ExecContext(ctx, insert, r.token); err != nil {
			return err
		}
		return tx.Commit()
	}
	return step{fmt.Sprintf("%s with %d, in a transaction: %t, and a count of the row", insert, r.token, inTx), func(s *side) answer {
		r.err = write(s.db)
		if r.err != nil {
			return answer{problem: problem(r.err)}
		}
		a := ask(ctx, s.db, "SELECT count(*) FROM receipts WHERE token = $1", r.token)
		return answer{rows: a.rows, problem: a.problem}
	}}
}

// start starts up to n more callers.
func (c *crowd) start(n int) {
	n = min(n, len(c.waiting))
	for _, calls := range c.waiting[:n] {
		c.started = append(c.started, calls...)
		on := side{db: c.p.sides[0].db, pool: c.p.sides[0].pool}
		c.running.Go(func() {
			for _, call := range calls {
				call.got = call.survive(&on)
			}
		})
	}
	c.waiting = c.waiting[n:]
}

// mayStart starts all callers, or leaves the connections idle.
func (c *crowd) mayStart() {
	if c.p.random.IntN(3) > 0 {
		c.start(crowdSize)
	}
}

// compareBeforeToo makes the present answers of pgx count as right too. Call it before a change of the schema.
func (c *crowd) compareBeforeToo() { c.askPgx(slices.Concat(c.waiting...)) }

func (c *crowd) askPgx(calls []*crowdCall) {
	on := side{db: c.p.sides[1].db, pool: c.p.sides[1].pool}
	for _, call := range calls {
		if call.receipt == nil {
			call.right = append(call.right, call.take(&on))
		}
	}
}

// check starts the remaining callers, waits for all, and reports whether their results are right.
func (c *crowd) check(t *testing.T) bool {
	t.Helper()
	c.start(crowdSize)
	c.running.Wait()
	c.askPgx(c.started)
	ok := true
	for _, call := range c.started {
		if call.receipt != nil {
			call.right = []answer{{rows: [][]any{{int64(1)}}}}
			ok = call.receipt.check(t, c.p.admins[0]) && ok
		}
		if excused, _ := c.p.excuses.cover(t, call.name, call.got.problem); excused {
			c.p.note("a caller of the crowd: %s", call.got.problem)
		} else if !slices.ContainsFunc(call.right, func(a answer) bool { return same(call.got, a) }) {
			t.Errorf("%s:\n%+v, pgx has\n%+v", call.name, call.got, call.right)
			ok = false
		}
	}
	return ok
}

// check reports whether the primary has the row once if its write has succeeded, and not at all if
// the write has certainly failed.
func (r *receipt) check(t *testing.T, primary *pgx.Conn) bool {
	t.Helper()
	texts := harness.PgxValue[[]int](t, pgtest.Context(t), primary, "SELECT array_agg(text) FROM receipts WHERE token = $1", r.token)
	written := slices.Equal(texts, []int{r.text})
	if (written && (r.err == nil || errors.Is(r.err, helios.ErrOutcomeUnknown))) || (len(texts) == 0 && r.err != nil) {
		return true
	}
	t.Errorf("the write of (%d, %d) returned %v, and the rows with this token have the texts %v", r.token, r.text, r.err, texts)
	return false
}
