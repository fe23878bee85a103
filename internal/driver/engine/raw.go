package engine

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/pool"
)

// This file has the methods for heliospgx. They execute statements like those for database/sql, but
// pgx decodes the rows.

// Exec executes sql. If it has committed, but its tag was lost with the connection, the error is
// ErrOutcomeUnknown.
func (dc *Conn) Exec(ctx context.Context, sql string, args []any) (pgconn.CommandTag, error) {
	r := &dc.execRun
	*r = run{dc: dc}
	r.q.raw = true
	if err := dc.newQueryByName(ctx, &r.q, sql, args); err != nil {
		return pgconn.CommandTag{}, err
	}
	_, err := r.executeToEnd(ctx)
	if err == nil && r.resultLost {
		err = fault.Unknown(r.place.node.Name(), errResultLost)
	}
	return pgconn.NewCommandTag(r.tag), err
}

// Query executes sql. The caller must close the rows before it uses the connection again.
func (dc *Conn) Query(ctx context.Context, sql string, args []any) (*RawRows, error) {
	cur := dc.newCursor(ctx)
	cur.run.q.raw, cur.run.q.forRows = true, true
	event, err := cur.execute(dc.newQueryByName(ctx, &cur.run.q, sql, args))
	if err != nil {
		return nil, err
	}
	if a := cur.takeAnswer(); a != nil {
		return &RawRows{cursor: cur, fields: a.fields, types: a.types}, nil
	}
	r := &RawRows{cursor: cur, fields: cur.described(), types: cur.run.conn.TypeMap()}
	cur.start(event)
	return r, nil
}

// RawRows has the rows of a statement as the server sends them, in the formats that pgx chooses.
type RawRows struct {
	cursor *cursor // nil after Close
	fields []pgconn.FieldDescription
	types  *pgtype.Map
	tag    pgconn.CommandTag
	err    error // the result of Close
}

// Next returns the next row, which is valid until the next call. It returns nil after the last row
// and after an error.
func (r *RawRows) Next() [][]byte {
	if r.cursor != nil && r.cursor.answer != nil {
		row, _ := nextOf(r.cursor.answer, r.cursor.answer.cells)
		return row
	}
	if r.cursor == nil || r.cursor.advance() != pool.EventRow {
		return nil
	}
	return r.cursor.run.conn.Row()
}

// Fields describes the columns.
func (r *RawRows) Fields() []pgconn.FieldDescription { return r.fields }

// TypeMap returns the types of the connection. Use it only until Close.
func (r *RawRows) TypeMap() *pgtype.Map { return r.types }

// Close reads the remaining rows. It returns the command tag, and the error with which the statement
// has ended, such as a failed commit. Later calls return the same.
func (r *RawRows) Close() (pgconn.CommandTag, error) {
	if c := r.cursor; c != nil {
		r.err = c.close()
		r.tag = pgconn.NewCommandTag(c.run.tag)
		r.cursor = nil
		c.release()
	}
	return r.tag, r.err
}

// Begin begins a transaction. It refuses BeginQuery and CommitQuery, because the driver itself
// sends BEGIN and COMMIT together with other statements.
func (dc *Conn) Begin(ctx context.Context, o pgx.TxOptions) (Tx, error) {
	if o.BeginQuery != "" || o.CommitQuery != "" {
		return nil, errors.New("helios: BeginQuery and CommitQuery are not supported: use the other fields of pgx.TxOptions")
	}
	t := dc.newTx(o.IsoLevel)
	switch o.IsoLevel {
	case "", pgx.Serializable, pgx.RepeatableRead, pgx.ReadCommitted, pgx.ReadUncommitted:
	default:
		return nil, fmt.Errorf("helios: PostgreSQL has no isolation level %q", o.IsoLevel)
	}
	switch o.AccessMode {
	case "":
		t.anyMode = o.IsoLevel != pgx.Serializable
	case pgx.ReadWrite:
		t.begin += " READ WRITE"
	case pgx.ReadOnly:
		t.declareReadOnly()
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
	return dc.open(ctx, t)
}
