package driver_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// A pgxStep is an operation of a random program. A step that is not possible is skipped, so a
// program stays valid without any of its steps.
type pgxStep struct {
	name     string
	possible func(*pgxClient) bool
	take     func(context.Context, *pgxClient) string // returns what the program sees
}

// allRows is more than the rows of any result.
const allRows = 1000

var (
	// replayStep is not possible in a transaction, which could conflict with replay.
	replayStep = pgxStep{"// the replica catches up", onPool.free, func(_ context.Context, p *pgxClient) string {
		p.replay()
		return ""
	}}
	releaseStep = pgxStep{"tx.Rollback(); c.Release() // if they exist", onPool.exists, func(ctx context.Context, p *pgxClient) string {
		p.release(ctx)
		return ""
	}}
)

func queryStep(on pgxTarget, s pgxStatement, limit int) pgxStep {
	return pgxStep{fmt.Sprintf("%s.Query(%v) // reads up to %d rows", on, s, limit), on.exists, func(ctx context.Context, p *pgxClient) string {
		rows, _ := on.of(p).Query(ctx, s.sql, s.args...)
		return p.read(rows, limit)
	}}
}

// running returns a step that executes s with Exec or Query.
func (a *pgxAuthor) running(on pgxTarget, s pgxStatement) pgxStep {
	if !severalInOne(s.sql) && a.random.IntN(3) > 0 {
		return queryStep(on, s, oneOf(a, 0, 1, allRows, allRows))
	}
	return pgxStep{fmt.Sprintf("%s.Exec(%v)", on, s), on.exists, func(ctx context.Context, p *pgxClient) string {
		return p.outcome(on.of(p).Exec(ctx, s.sql, s.args...))
	}}
}

// executing executes a statement that leaves no state on the server.
func (a *pgxAuthor) executing() pgxStep {
	on := a.target()
	step := a.running(on, a.statement(pgxStatements))
	step.possible = on.free
	return step
}

// changingSession executes a statement that changes or uses the state of the acquired connection.
// A transaction on a replica would lose this state.
func (a *pgxAuthor) changingSession() pgxStep {
	on := oneOf(a, onConn, onConn, onLent, onKept, onTx)
	step := a.running(on, a.statement(pgxSessionStatements))
	step.possible = func(p *pgxClient) bool { return on.exists(p) && p.resets && !p.readOnly }
	return step
}

// acquiring acquires or releases the connection.
func (a *pgxAuthor) acquiring() pgxStep {
	if a.random.IntN(3) == 0 {
		return releaseStep
	}
	from := oneOf(a, onPool, onPool, onPool, onPrimaryPool)
	possible := func(p *pgxClient) bool { return p.c == nil && from.free(p) }
	return pgxStep{fmt.Sprintf("c = %s.Acquire()", from), possible, func(ctx context.Context, p *pgxClient) string {
		acquire := p.acquire
		if from == onPrimaryPool {
			acquire = func(ctx context.Context) (pgxAcquired, error) { return p.primary.Acquire(ctx) }
		}
		c, err := acquire(ctx)
		if err == nil {
			p.c, p.resets = c, from == onPool
		}
		return p.outcome("ok", err)
	}}
}

// transacting begins or ends the transaction or a savepoint.
func (a *pgxAuthor) transacting() pgxStep {
	switch a.random.IntN(10) {
	case 0, 1:
		return endStep("tx.Commit()", pgx.Tx.Commit)
	case 2, 3:
		return endStep("tx.Rollback()", pgx.Tx.Rollback)
	case 4:
		return pgxStep{"tx = tx.Begin()", onTx.exists, func(ctx context.Context, p *pgxClient) string { return p.began(p.tx().Begin(ctx)) }}
	}
	on := oneOf(a, onPool, onPool, onPrimaryPool, onConn, onConn, onLent)
	o := pgx.TxOptions{IsoLevel: oneOf(a, "", "", pgx.RepeatableRead, pgx.Serializable), AccessMode: oneOf(a, "", "", "", pgx.ReadOnly)}
	possible := func(p *pgxClient) bool { return len(p.txs) == 0 && on.pooled() == (p.c == nil) }
	return pgxStep{fmt.Sprintf("tx = %s.BeginTx(%q, %q)", on, o.IsoLevel, o.AccessMode), possible, func(ctx context.Context, p *pgxClient) string {
		p.readOnly = o.AccessMode == pgx.ReadOnly
		return p.began(on.of(p).(pgxLike).BeginTx(ctx, o))
	}}
}

// began keeps a new transaction or savepoint.
func (p *pgxClient) began(tx pgx.Tx, err error) string {
	if err == nil {
		p.txs = append(p.txs, tx)
	}
	return p.outcome("ok", err)
}

func endStep(name string, end func(pgx.Tx, context.Context) error) pgxStep {
	return pgxStep{name, onTx.exists, func(ctx context.Context, p *pgxClient) string {
		result := p.outcome("ok", end(p.tx(), ctx))
		p.txs = p.txs[:len(p.txs)-1]
		p.readOnly = p.readOnly && len(p.txs) > 0
		if p.keptEnds && !p.readOnly {
			p.kept = nil
		}
		return result
	}}
}

// sendAll sends the statements as a batch.
func sendAll(ctx context.Context, on pgxCaller, all ...pgxStatement) pgx.BatchResults {
	b := &pgx.Batch{}
	for _, s := range all {
		b.Queue(s.sql, s.args...)
	}
	return on.SendBatch(ctx, b)
}

// batching sends a batch, and reads all or some of its results.
func (a *pgxAuthor) batching() pgxStep {
	var all []pgxStatement
	for range 1 + a.random.IntN(3) {
		if s := a.statement(pgxStatements); a.random.IntN(2) == 0 && !severalInOne(s.sql) {
			all = append(all, s)
		} else {
			all = append(all, a.script()...)
		}
	}
	on, results, limit := a.target(), oneOf(a, len(all), len(all), a.random.IntN(len(all))), oneOf(a, 0, 1, allRows, allRows)
	name := fmt.Sprintf("%s.SendBatch() // reads %d results, of each up to %d rows", on, results, limit)
	for _, s := range all {
		name += fmt.Sprintf("\n\t\tQueue(%v)", s)
	}
	return pgxStep{name, on.free, func(ctx context.Context, p *pgxClient) string {
		batch := sendAll(ctx, on.of(p), all...)
		defer batch.Close()
		var seen []string
		for range results {
			if limit == 0 {
				seen = append(seen, p.outcome(batch.Exec()))
				continue
			}
			rows, _ := batch.Query()
			if seen = append(seen, p.read(rows, limit)); rows.Err() != nil {
				break // in pgx, the later results depend on the exec mode
			}
		}
		return strings.Join(append(seen, p.outcome("closed", batch.Close())), "; ")
	}}
}

// copying calls CopyFrom. Some of the rows may be duplicates, and the source may fail.
func (a *pgxAuthor) copying() pgxStep {
	on, first, fails := a.target(), a.random.IntN(50), a.random.IntN(6) == 0
	name := fmt.Sprintf("%s.CopyFrom(items, IDs %d and %d) // the source fails: %t", on, first, first+1, fails)
	return pgxStep{name, on.free, func(ctx context.Context, p *pgxClient) string {
		source := pgx.CopyFromSlice(2, func(i int) ([]any, error) {
			if fails && i == 1 {
				return nil, errors.New("the source fails")
			}
			return []any{first + i, i}, nil
		})
		n, err := on.of(p).CopyFrom(ctx, pgx.Identifier{"items"}, []string{"id", "n"}, source)
		if fails && err != nil {
			p.outcome(n, err)
			return "failed" // the error of the source races with one of the server
		}
		return p.outcome(n, err)
	}}
}

// leavingOpen reads the first row of a write, and then reads the table on another connection. The
// server sends so small a result only after the commit, so pgx has no race here.
func (a *pgxAuthor) leavingOpen() pgxStep {
	on, write, method := a.target(), a.statement(logWrites), oneOf(a, "Query", "SendBatch")
	name := fmt.Sprintf("rows = %s.%s(%v); rows.Next(); pool.Query(%q); rows.Close()", on, method, write, tableReads[1])
	return pgxStep{name, on.exists, func(ctx context.Context, p *pgxClient) string {
		var rows pgx.Rows
		if method == "Query" {
			rows, _ = on.of(p).Query(ctx, write.sql, write.args...)
		} else {
			batch := sendAll(ctx, on.of(p), write)
			defer batch.Close()
			rows, _ = batch.Query()
		}
		defer rows.Close()
		rows.Next()
		if on == onLent || on == onTxLent {
			on.of(p) // a second call of Conn must not disturb the result
		}
		other, _ := p.pool.Query(ctx, tableReads[1])
		return p.read(other, allRows) + "; " + p.read(rows, allRows)
	}}
}

// preparing prepares a statement in the transaction, and executes it by its name.
func (a *pgxAuthor) preparing() pgxStep {
	s := a.statement(slices.Concat(tableReads, logWrites))
	named := pgxStatement{"statement" + a.unique(), s.args}
	use := a.running(oneOf(a, onTx, onTx, onTxLent), named)
	// In the simple protocol, a batch of pgx sends the name as SQL.
	if a.random.IntN(2) == 0 && a.mode != "simple_protocol" {
		use.name, use.take = fmt.Sprintf("tx.SendBatch(%v)", named), func(ctx context.Context, p *pgxClient) string {
			return p.outcome("closed", sendAll(ctx, p.tx(), named).Close())
		}
	}
	return pgxStep{fmt.Sprintf("tx.Prepare(%q, %q); %s", named.sql, s.sql, use.name), onTx.exists, func(ctx context.Context, p *pgxClient) string {
		described, err := p.tx().Prepare(ctx, named.sql, s.sql)
		if err != nil {
			return p.outcome(nil, err)
		}
		return fmt.Sprint(described.ParamOIDs, " ", use.take(ctx, p))
	}}
}

// usingPgConn calls a method of the pgconn.PgConn below a connection of pgx.
func (a *pgxAuthor) usingPgConn() pgxStep {
	on, method := oneOf(a, onLent, onKept, onTxLent), oneOf(a, "TxStatus", "TxStatus", "Exec", "CopyFrom", "CopyTo")
	text := map[string]string{
		"Exec":     "INSERT INTO log (what) VALUES ('pgconn')",
		"CopyFrom": "COPY log (what) FROM STDIN",
		"CopyTo":   "COPY (" + tableReads[0] + ") TO STDOUT",
	}[method]
	return pgxStep{fmt.Sprintf("%s.PgConn().%s(%s)", on, method, text), on.exists, func(ctx context.Context, p *pgxClient) string {
		pg := on.of(p).(*pgx.Conn).PgConn()
		switch method {
		case "Exec":
			return p.outcome("ok", pg.Exec(ctx, text).Close())
		case "CopyFrom":
			return p.outcome(pg.CopyFrom(ctx, strings.NewReader("copied\n"), text))
		case "CopyTo":
			var out strings.Builder
			return p.outcome(pg.CopyTo(ctx, &out, text)) + strconv.Quote(out.String())
		}
		return string(pg.TxStatus())
	}}
}

// receiving returns the notifications that the acquired connection has not returned yet.
// Notifications arrive in the order of their commits, so the one of this step is the last.
func (a *pgxAuthor) receiving() pgxStep {
	on, last := oneOf(a, onLent, onKept), "last "+a.unique()
	name := fmt.Sprintf("c.Exec(LISTEN); pool.Exec(NOTIFY); c.Exec(SELECT 1); %s.WaitForNotification() // until a last NOTIFY arrives", on)
	possible := func(p *pgxClient) bool { return p.resets && len(p.txs) == 0 }
	return pgxStep{name, possible, func(ctx context.Context, p *pgxClient) string {
		seen := []string{
			p.outcome(p.c.Exec(ctx, "LISTEN channel")),
			p.outcome(p.pool.Exec(ctx, "NOTIFY channel, 'first'")),
			p.outcome(p.c.Exec(ctx, "SELECT 1")),
		}
		pg := on.of(p).(*pgx.Conn)
		_, err := p.pool.Exec(ctx, "SELECT pg_notify('channel', $1)", last)
		for err == nil && !slices.Contains(seen, last) {
			n, waitErr := pg.WaitForNotification(ctx)
			if err = waitErr; err == nil {
				seen = append(seen, n.Payload)
			}
		}
		return p.outcome(seen, err)
	}}
}
