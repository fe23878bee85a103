package engine

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/share"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// sharing lets the reads of a cluster share round trips, see package share.
type sharing struct {
	*share.Sharer           // nil if reads do not share round trips
	unused        sync.Pool // of *sharedRead
	samples       sync.Map  // from *nodes.Node to one of its *pgx.Conn, for the tracer of pgx
}

// worthTrying reports whether r should try to join a group, before its first attempt.
func (s *sharing) worthTrying(r *run) bool {
	if s.Sharer == nil || (!r.q.global.inBatch() && !s.Crowded(r.place.node)) {
		return false
	}
	// Without replicas, nothing else has the names looked up. The answer serves the next reads of this text.
	if c := r.dc.cluster; r.q.forRows && r.q.stmt.Class == router.Read && len(c.nodes.Routes().Replicas) == 0 {
		c.catalog.Refresh(r.q.stmt.SQL)
	}
	return mayShare(r)
}

// mayShare reports whether r certainly only reads, and needs nothing that a group does not send.
func mayShare(r *run) bool {
	q, p := &r.q, &r.place
	oneQuery := q.stmt.Class == router.Read && q.stmt.Count == 1 && q.stmt.Is(router.HasPlan)
	mayHaveEffects := q.stmt.ByCatalog || q.stmt.HasUnknown() || q.treatAsWrite || q.stmt.Is(router.TouchesState)
	usualCall := q.forRows && r.dc.tx == nil && q.options.Node == ""
	usualProtocol := (q.mode == pgx.QueryExecModeCacheStatement || (q.oneShot() && r.dialect() != nil)) && q.formats == nil && q.formatsByOID == nil
	plainRead := oneQuery && !mayHaveEffects && share.Inert(q.args)
	if !plainRead || !usualCall || !usualProtocol {
		return false
	}
	return p.replica || (p.unlocated == 0 && !r.dc.cluster.mustCheckVisible(q))
}

// try executes r in a group. Unless the outcome is Answered, the ordinary attempts must follow.
func (s *sharing) try(ctx context.Context, r *run, t *tries) share.Outcome {
	a, ok := s.unused.Get().(*sharedRead)
	if !ok {
		a = &sharedRead{data: []byte{}, cells: [][]byte{}}
		a.read.Caller = a
	}
	a.run = r
	a.raw = r.q.raw
	a.dialect = r.dialect()
	read, n, c := &a.read, r.place.node, r.dc.cluster
	read.Stmt = r.q.stmt
	read.Need = r.place.need
	read.MinLSN = r.place.minLSN
	read.CheckDefaults = r.q.global.lacksDefaults(&c.chooser, n)
	read.Look = r.q.monotonic
	read.OnPrimary = !r.place.replica
	read.OneShot = r.q.oneShot()
	read.Prepared = r.q.preparedAt
	if r.trace.hasPgxTracer() { // in this goroutine, because the whole group would wait for the leader's
		sample, known := s.samples.Load(n)
		if !known {
			s.recycle(a)
			return share.Declined
		}
		r.trace.start(ctx, sample.(*pgx.Conn), &r.q) //nolint:forcetypeassert // samples has nothing else
	}
	r.startClock()
	result := s.counted(ctx, r, read)
	if result == share.Left {
		return result
	}
	if wasGuessed := r.q.global.state == guessed; result == share.Answered && r.place.replica && !r.verify(ctx, read.Evidence) {
		if wasGuessed {
			t.behind++
			c.counts.behind.Add(1)
			s.recycle(a)
			return share.Behind
		}
		result = share.Failed
	}
	r.shared = a
	a.answered = result == share.Answered
	if !a.answered {
		return result
	}
	if r.q.monotonic {
		c.ledger.Read(n, read.Evidence.Generation, r.q.session, &read.Bound)
	}
	r.stopEstimate()
	n.Executed(r.dc.number, false)
	r.countRead()
	if r.q.raw || r.trace != nil {
		r.tag = string(read.Tag)
		r.trace.completed(r.tag)
		r.trace.end(ctx, nil)
	}
	return result
}

// noteSample keeps conn if it is the first one of n.
func (s *sharing) noteSample(n *nodes.Node, conn *pool.Conn) {
	if _, known := s.samples.Load(n); !known {
		s.samples.Store(n, conn.Peek())
	}
}

// counted calls Do, and counts the read for the balancer.
func (s *sharing) counted(ctx context.Context, r *run, read *share.Read) share.Outcome {
	var took time.Duration
	r.place.node.Begin()
	defer func() { r.place.node.End(took) }()
	result := s.Do(ctx, r.place.node, read)
	if result == share.Answered && r.dc.cluster.config.Balance == router.Latency {
		took = read.Took
	}
	return result
}

// recycle keeps a for another read.
func (s *sharing) recycle(a *sharedRead) {
	clear(a.values)
	clear(a.cells)
	a.run, a.columns, a.fields = nil, nil, nil
	a.values, a.cells, a.data = a.values[:0], a.cells[:0], a.data[:0]
	a.rows, a.at = 0, 0
	s.unused.Put(a)
}

// A sharedRead is a read on a crowded node. If a group has answered it, it has all rows, and needs no
// connection any more. It implements share.Caller.
type sharedRead struct {
	read     share.Read
	run      *run     // only for Bind
	dialect  *Dialect // nil for pgx's
	raw      bool     // whether the rows are for heliospgx
	answered bool
	rows, at int // number of rows, and index of the next one

	// For database/sql, the leader decodes the rows with the types of the connection.
	columns *columns
	values  []driver.Value

	// For heliospgx, the application decodes them, while other goroutines use the connection.
	fields []pgconn.FieldDescription
	types  *pgtype.Map // nil before its first use
	cells  [][]byte    // parts of data
	data   []byte
}

// Reasons for which a read leaves its group.
var (
	errOwnTypes   = errors.New("the application may have registered the type of a column")
	errNeedsTypes = errors.New("the server must describe the parameters first")
)

// Bind implements share.Caller.
func (a *sharedRead) Bind(conn *pool.Conn, p *pool.Prepared, b *pool.Bound) error {
	r := a.run
	var formats []int16
	switch {
	case a.read.OneShot:
		if !r.q.fitsOneShot(conn) {
			return errNeedsTypes
		}
	case a.raw:
		if !a.borrowTypes(conn.TypeMap(), p.Fields) {
			return errOwnTypes
		}
		plan := rawPlanOf(p, &r.q, conn.TypeMap())
		formats, a.fields = plan.formats, plan.fields
	default:
		a.columns = r.columnsOf(p, conn)
		formats = a.columns.formats
	}
	if err := b.EncodeWith(r.encoder(), conn, p, r.q.args, formats); err != nil {
		return err
	}
	r.trace.sent(&r.place)
	return nil
}

// Describe implements share.Caller.
func (a *sharedRead) Describe(conn *pool.Conn, fields []pgconn.FieldDescription) {
	a.columns = a.dialect.newColumns(fields, conn)
}

// borrowTypes makes a.types decode fields like the types of the connection, and reports whether that is
// possible. A type map is not safe for concurrent use, and neither are codecs such as pgtype.EnumCodec.
func (a *sharedRead) borrowTypes(of *pgtype.Map, fields []pgconn.FieldDescription) bool {
	if a.types == nil {
		a.types = pgtype.NewMap()
	}
	if a.run.dc.cluster.config.AfterConnect == nil { // other changes of the types end with the reset of the connection
		return true
	}
	a.types.TryWrapScanPlanFuncs = of.TryWrapScanPlanFuncs
	return !slices.ContainsFunc(fields, func(f pgconn.FieldDescription) bool { return !sameType(a.types, of, f.DataTypeOID) })
}

// sameType reports whether both maps decode a type in the same way. Codecs look up the type of their elements in the map.
func sameType(a, b *pgtype.Map, oid uint32) bool {
	t, known := a.TypeForOID(oid)
	if other, _ := b.TypeForOID(oid); !known || t != other || oid == pgtype.RecordOID {
		return false
	}
	switch codec := t.Codec.(type) {
	case *pgtype.ArrayCodec:
		return sameType(a, b, codec.ElementType.OID)
	case *pgtype.RangeCodec:
		return sameType(a, b, codec.ElementType.OID)
	case *pgtype.MultirangeCodec:
		return sameType(a, b, codec.ElementType.OID)
	default:
		return true
	}
}

// Row implements share.Caller.
func (a *sharedRead) Row(row [][]byte) error {
	a.rows++
	if !a.raw {
		start := len(a.values)
		a.values = append(a.values, make([]driver.Value, len(row))...)
		return a.columns.next(row, a.values[start:])
	}
	for _, cell := range row {
		if cell != nil {
			a.data = append(a.data, cell...)
			cell = a.data[len(a.data)-len(cell) : len(a.data) : len(a.data)]
		}
		a.cells = append(a.cells, cell)
	}
	return nil
}

// nextOf returns the next row of all, which is a.values or a.cells. It returns false after the last row.
func nextOf[T any](a *sharedRead, all []T) ([]T, bool) {
	if a.at == a.rows {
		return nil, false
	}
	width := len(all) / a.rows
	a.at++
	return all[(a.at-1)*width : a.at*width : a.at*width], true
}
