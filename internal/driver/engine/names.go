package engine

import (
	"context"
	"maps"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
)

// preparedNames has the statements that the function of WithAfterConnect has prepared. pgx accepts their names
// instead of SQL. The driver executes their texts. It is safe for concurrent use.
type preparedNames struct {
	mu    sync.Mutex                        // held by writers
	texts atomic.Pointer[map[string]string] // by name; nil until the function has succeeded
}

// record returns a function that calls afterConnect and notes what it has prepared.
func (p *preparedNames) record(afterConnect func(context.Context, *pgx.Conn) error) func(context.Context, *pgx.Conn) error {
	return func(ctx context.Context, conn *pgx.Conn) error {
		names, data := map[string]string{}, conn.PgConn().CustomData()
		data[namesKey] = names
		defer delete(data, namesKey)
		if err := afterConnect(ctx, conn); err != nil {
			return err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if old := p.texts.Load(); old != nil {
			maps.Copy(names, *old)
		}
		p.texts.Store(&names)
		return nil
	}
}

// newQueryByName is like newQuery, but sql may also be the name of a prepared statement. As in pgx, the exec mode
// does not apply to such a statement: the server's types decide how its arguments are encoded.
func (dc *Conn) newQueryByName(ctx context.Context, q *query, sql string, args []any) error {
	text := dc.Text(ctx, sql)
	err := dc.newQuery(ctx, q, text, args)
	if text != sql {
		q.mode = pgx.QueryExecModeCacheStatement
	}
	return err
}

// Text returns the text of the statement that was prepared with the name sql. If there is none, it returns sql.
func (dc *Conn) Text(ctx context.Context, sql string) string {
	if dc.loan.names == nil && dc.cluster.config.AfterConnect == nil {
		return sql
	}
	return dc.lookUp(ctx, sql)
}

// lookUp does the work of Text.
func (dc *Conn) lookUp(ctx context.Context, sql string) string {
	if text, ok := dc.loan.names[sql]; ok {
		return text
	}
	c := dc.cluster
	if c.config.AfterConnect != nil && c.names.texts.Load() == nil && sql != "" && !strings.ContainsAny(sql, " \t\n") {
		(&Conn{cluster: c}).Ping(ctx) //nolint:errcheck // it only makes the first connection; the statement gets its own error
	}
	if texts := c.names.texts.Load(); texts != nil {
		if text, ok := (*texts)[sql]; ok {
			return text
		}
	}
	return sql
}
