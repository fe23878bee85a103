package helios

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/internal/bridge"
	"github.com/heliosdb/helios/pool"
)

// rawConn implements bridge.Conn.
type rawConn struct{ *Conn }

// Lend implements bridge.Conn.
func (c rawConn) Lend() *pgx.Conn { return c.Conn.Conn() }

// newConn returns a connection for database/sql or heliospgx.
func (c *Cluster) newConn() (*Conn, error) {
	if err := c.start(); err != nil {
		return nil, err
	}
	number := c.conns.Add(1)
	args := make([]any, 0, 4) // a whole cache line, so that other Conns do not share it
	return &Conn{cluster: c, number: number, seed: number * seedStep, args: args}, nil
}

// Exec implements bridge.Conn.
func (c rawConn) Exec(ctx context.Context, sql string, args []any) (pgconn.CommandTag, error) {
	dc := c.Conn
	r := &dc.execRun
	*r = run{dc: dc}
	r.q.raw = true
	if err := dc.newQuery(ctx, &r.q, sql, args); err != nil {
		return pgconn.CommandTag{}, err
	}
	_, err := r.executeToEnd(ctx)
	if err == nil && r.resultLost {
		err = unknown(r.place.node.name, errResultLost)
	}
	return pgconn.NewCommandTag(r.tag), err
}

// Query implements bridge.Conn.
func (c rawConn) Query(ctx context.Context, sql string, args []any) (bridge.Rows, error) {
	cur := c.newCursor(ctx)
	cur.run.q.raw = true
	if err := c.newQuery(ctx, &cur.run.q, sql, args); err != nil {
		cur.release()
		return nil, err
	}
	event, err := cur.run.execute(ctx)
	if err != nil {
		cur.release()
		return nil, err
	}
	r := &rawRows{cursor: cur, fields: cur.described(), types: cur.run.conn.TypeMap()}
	cur.start(event)
	return r, nil
}

// A rawPlan has the formats that pgx has chosen for the columns of a prepared statement.
type rawPlan struct {
	formats []int16
	fields  []pgconn.FieldDescription
}

// pgxFormats reports whether pgx chooses the result formats.
func (q *query) pgxFormats() bool { return q.raw && q.formats == nil && q.formatsByOID == nil }

// resultFormats returns the result formats for an execution of p. A nil result means the driver's
// choice.
func (r *run) resultFormats(p *pool.Prepared) []int16 {
	if !r.q.raw && r.q.formatsByOID == nil {
		return nil
	}
	return r.chosenFormats(p)
}

// chosenFormats returns the result formats that the caller or pgx has chosen for an execution of p. It
// remembers the choice of pgx.
func (r *run) chosenFormats(p *pool.Prepared) []int16 {
	if !r.q.pgxFormats() {
		return r.q.resultFormats(p.Fields, r.conn.TypeMap())
	}
	plan, ok := p.Plan.(*rawPlan)
	if !ok {
		formats := r.q.resultFormats(p.Fields, r.conn.TypeMap())
		plan = &rawPlan{formats, withFormats(p.Fields, formats)}
		p.Plan = plan
	}
	return plan.formats
}

// rawRows implements bridge.Rows.
type rawRows struct {
	cursor *cursor // nil after Close
	fields []pgconn.FieldDescription
	types  *pgtype.Map
	tag    pgconn.CommandTag
	err    error // the result of Close
}

// Next implements bridge.Rows.
func (r *rawRows) Next() [][]byte {
	if r.cursor == nil || r.cursor.advance() != pool.EventRow {
		return nil
	}
	return r.cursor.run.conn.Row()
}

// Fields implements bridge.Rows.
func (r *rawRows) Fields() []pgconn.FieldDescription { return r.fields }

// TypeMap implements bridge.Rows.
func (r *rawRows) TypeMap() *pgtype.Map { return r.types }

// Close implements bridge.Rows.
func (r *rawRows) Close() (pgconn.CommandTag, error) {
	if c := r.cursor; c != nil {
		r.err = c.close()
		r.tag = pgconn.NewCommandTag(c.run.tag)
		r.cursor = nil
		c.release()
	}
	return r.tag, r.err
}

// Begin implements bridge.Conn. It refuses BeginQuery and CommitQuery, because the driver itself
// sends BEGIN and COMMIT together with other statements.
func (c rawConn) Begin(ctx context.Context, o pgx.TxOptions) (driver.Tx, error) {
	if o.BeginQuery != "" || o.CommitQuery != "" {
		return nil, errors.New("helios: BeginQuery and CommitQuery are not supported: use the other fields of pgx.TxOptions")
	}
	t := c.newTx()
	switch o.IsoLevel {
	case "":
	case pgx.Serializable, pgx.RepeatableRead, pgx.ReadCommitted, pgx.ReadUncommitted:
		t.begin += " ISOLATION LEVEL " + strings.ToUpper(string(o.IsoLevel))
	default:
		return nil, fmt.Errorf("helios: PostgreSQL has no isolation level %q", o.IsoLevel)
	}
	switch o.AccessMode {
	case "":
	case pgx.ReadWrite:
		t.begin += " READ WRITE"
	case pgx.ReadOnly:
		t.declareReadOnly(o.IsoLevel == pgx.Serializable)
	default:
		return nil, fmt.Errorf("helios: PostgreSQL has no access mode %q", o.AccessMode)
	}
	switch o.DeferrableMode {
	case "":
	case pgx.Deferrable, pgx.NotDeferrable:
		t.begin += " " + strings.ToUpper(string(o.DeferrableMode))
	default:
		return nil, fmt.Errorf("helios: PostgreSQL has no deferrable mode %q", o.DeferrableMode)
	}
	return c.open(ctx, t)
}
