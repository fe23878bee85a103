package engine

import (
	"cmp"
	"context"
	"database/sql/driver"
	"io"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/pool"
)

// rows implements driver.Rows. When it is closed, the Conn reuses its cursor for other
// statements. rows therefore drops the cursor, so that a second Close has no effect.
type rows struct {
	*cursor
}

// closed replaces the cursor of closed rows.
var closed = &cursor{ended: true}

// Close implements driver.Rows. It reads the remaining rows, and returns an error that
// follows them, such as a failed commit.
func (r *rows) Close() error {
	c := r.cursor
	if c == closed {
		return nil
	}
	r.cursor = closed
	err := c.close()
	c.release()
	return err
}

// cursor reads the result of a statement. It holds the connection until it has read the last
// row or is closed. database/sql uses it from one goroutine at a time.
type cursor struct {
	run     run
	ctx     context.Context //nolint:containedctx // it is the context of the statement, whose rows are still being read
	columns *columns
	answer  *sharedRead // has the rows if a group has answered the read; nil otherwise
	pending pool.Event  // event that was read but not yet returned; EventEnd if there is none
	ended   bool        // whether the result was read to its end and the connection was given back
	err     error       // error with which the result ended; nil if it ended normally
}

// newCursor returns an empty cursor. It reuses a released one if there is one.
func (dc *Conn) newCursor(ctx context.Context) *cursor {
	c := dc.freeCursor
	if c == nil {
		c = new(cursor)
	}
	dc.freeCursor = nil
	c.run.dc, c.ctx = dc, ctx
	return c
}

// execute executes the query of the cursor, unless making it has failed with err. After an error, the cursor is released.
func (r *cursor) execute(err error) (event pool.Event, _ error) {
	if err == nil {
		event, err = r.run.execute(r.ctx)
	}
	if err != nil {
		r.release()
	}
	return event, err
}

// release empties the cursor and keeps it in the Conn for reuse.
func (r *cursor) release() {
	dc := r.run.dc
	if r.run.shared != nil {
		dc.cluster.sharing.recycle(r.run.shared)
	}
	*r = cursor{}
	dc.freeCursor = r
}

// begin prepares the cursor for reading. event is the first event of the statement.
func (r *cursor) begin(event pool.Event) {
	if a := r.takeAnswer(); a != nil {
		r.columns = a.columns
		return
	}
	if p := r.run.prepared; p != nil && p.Fields != nil && r.run.q.usesDefaultFormats() {
		r.columns = r.run.columnsOf(p, r.run.conn)
	} else {
		r.columns = r.run.newColumns(r.described())
	}
	r.start(event)
}

// takeAnswer makes the cursor return the rows of a group. It returns nil if no group has answered the read.
func (r *cursor) takeAnswer() *sharedRead {
	if a := r.run.shared; a != nil && a.answered {
		r.answer, r.ended = a, true
	}
	return r.answer
}

// columnsOf returns the decoder for p, a statement of conn, in the driver's formats.
func (r *run) columnsOf(p *pool.Prepared, conn *pool.Conn) *columns {
	if d := r.dialect(); d != nil {
		return d.planFor(p, conn)
	}
	c, ok := p.Plan.(*columns)
	if !ok {
		c = newColumns(p.Fields, conn.TypeMap())
		p.Plan = c
	}
	return c
}

// newColumns returns the decoder for the columns that have come with the answer.
func (r *run) newColumns(fields []pgconn.FieldDescription) *columns {
	if d := r.dialect(); d != nil {
		return d.newColumns(fields, r.conn)
	}
	return newColumns(fields, r.conn.TypeMap())
}

// start notes the first event of the statement.
func (r *cursor) start(event pool.Event) {
	switch event {
	case pool.EventRow, pool.EventComplete:
		r.pending = event
	case pool.EventResult:
	case pool.EventEnd:
		r.finish(nil)
		return
	}
	r.run.announce()
}

// described returns the result columns if the caller chose their formats, or if the
// statement was not prepared.
func (r *cursor) described() []pgconn.FieldDescription {
	p := r.run.prepared
	if p == nil || p.Fields == nil {
		return r.run.conn.Result().Fields
	}
	if plan, ok := p.Plan.(*rawPlan); ok && r.run.q.pgxFormats() {
		return plan.fields
	}
	return withFormats(p.Fields, r.run.q.resultFormats(p.Fields, r.run.conn.TypeMap()))
}

// withFormats returns a copy of fields with the given formats. If formats is nil, the copy keeps
// the formats of fields.
func withFormats(fields []pgconn.FieldDescription, formats []int16) []pgconn.FieldDescription {
	fields = slices.Clone(fields)
	for i, format := range formats {
		fields[i].Format = format
	}
	return fields
}

// Columns implements driver.Rows.
func (r *cursor) Columns() []string {
	if r.columns == nil {
		return nil
	}
	return r.columns.names
}

// Next implements driver.Rows. When it returns io.EOF, a write is committed.
func (r *cursor) Next(dest []driver.Value) error {
	if r.answer != nil {
		if row, ok := nextOf(r.answer, r.answer.values); ok {
			copy(dest, row)
			return nil
		}
	}
	switch r.advance() {
	case pool.EventRow:
		return r.columns.next(r.run.conn.Row(), dest)
	case pool.EventResult:
		return io.EOF
	case pool.EventEnd, pool.EventComplete: // EventComplete belongs to a batch
	}
	return cmp.Or(r.err, io.EOF)
}

// advance returns the next event. EventEnd means that the result has ended, perhaps with an error.
// EventResult stays pending until NextResultSet.
func (r *cursor) advance() pool.Event {
	if r.ended {
		return pool.EventEnd
	}
	event := r.pending
	r.pending = pool.EventEnd
	if event == pool.EventEnd {
		var err error
		if event, err = r.run.conn.Next(r.ctx); err != nil || event == pool.EventEnd {
			r.finish(err)
			return pool.EventEnd
		}
	}
	if event == pool.EventResult {
		r.pending = event
	}
	return event
}

// finish ends the call and gives the connection back.
func (r *cursor) finish(err error) {
	r.ended = true
	r.err = r.run.finish(r.ctx, err)
	if r.err == nil && r.run.resultLost {
		r.err = fault.Unknown(r.run.place.node.Name(), errResultLost)
	}
}

// close reads the remaining rows.
func (r *cursor) close() error {
	for !r.ended {
		event, err := r.run.conn.Next(r.ctx)
		if err != nil || event == pool.EventEnd {
			r.finish(err)
		}
	}
	return r.err
}

// HasNextResultSet implements driver.RowsNextResultSet.
func (r *cursor) HasNextResultSet() bool { return !r.ended && r.pending == pool.EventResult }

// NextResultSet implements driver.RowsNextResultSet. It continues with the result of the next
// statement in a text with several statements.
func (r *cursor) NextResultSet() error {
	for !r.ended && r.pending != pool.EventResult {
		r.advance()
	}
	if r.ended {
		r.answer = nil // the remaining rows are skipped
		return cmp.Or(r.err, io.EOF)
	}
	r.pending = pool.EventEnd
	r.columns = r.run.newColumns(r.run.conn.Result().Fields)
	return nil
}

// ColumnTypeDatabaseTypeName implements driver.RowsColumnTypeDatabaseTypeName. It returns the
// name of the type in upper case, or its OID if pgx does not know the type.
func (r *cursor) ColumnTypeDatabaseTypeName(i int) string {
	if t := r.columns.types[i]; t != nil {
		return strings.ToUpper(t.Name)
	}
	return strconv.FormatUint(uint64(r.Field(i).DataTypeOID), 10)
}

// varHeader is the number that PostgreSQL adds to the length in a type modifier (VARHDRSZ).
const varHeader = 4

// ColumnTypeLength implements driver.RowsColumnTypeLength.
func (r *cursor) ColumnTypeLength(i int) (int64, bool) {
	switch f := r.Field(i); f.DataTypeOID {
	case pgtype.TextOID, pgtype.ByteaOID:
		return math.MaxInt64, true
	case pgtype.VarcharOID, pgtype.BPCharOID:
		return int64(f.TypeModifier - varHeader), true
	case pgtype.VarbitOID:
		return int64(f.TypeModifier), true
	default:
		return 0, false
	}
}

// ColumnTypePrecisionScale implements driver.RowsColumnTypePrecisionScale.
func (r *cursor) ColumnTypePrecisionScale(i int) (precision, scale int64, ok bool) {
	f := r.Field(i)
	if f.DataTypeOID != pgtype.NumericOID {
		return 0, 0, false
	}
	mod := f.TypeModifier - varHeader
	return int64((mod >> 16) & 0xffff), int64(mod & 0xffff), true
}

// ColumnTypeScanType implements driver.RowsColumnTypeScanType.
func (r *cursor) ColumnTypeScanType(i int) reflect.Type {
	switch r.Field(i).DataTypeOID {
	case pgtype.Float8OID, pgtype.NumericOID:
		return reflect.TypeFor[float64]()
	case pgtype.Float4OID:
		return reflect.TypeFor[float32]()
	case pgtype.Int8OID:
		return reflect.TypeFor[int64]()
	case pgtype.Int4OID:
		return reflect.TypeFor[int32]()
	case pgtype.Int2OID:
		return reflect.TypeFor[int16]()
	case pgtype.BoolOID:
		return reflect.TypeFor[bool]()
	case pgtype.DateOID, pgtype.TimestampOID, pgtype.TimestamptzOID:
		return reflect.TypeFor[time.Time]()
	case pgtype.ByteaOID:
		return reflect.TypeFor[[]byte]()
	default:
		return reflect.TypeFor[string]()
	}
}

// Field describes column i.
func (r *cursor) Field(i int) *pgconn.FieldDescription { return &r.columns.fields[i] }
