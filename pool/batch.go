package pool

import (
	"cmp"
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
)

// A Bound is a prepared statement with its encoded arguments, as a part of a batch.
type Bound struct {
	Prepared *Prepared

	formats  []int16 // of the result columns
	messages []byte  // Bind and Execute
}

// Encode encodes args for p. The parameter formats has the formats of the result columns. If it is
// nil, the driver chooses them. An error means that the arguments are invalid.
func (c *Conn) Encode(p *Prepared, args []any, formats []int16) (*Bound, error) {
	b := new(Bound)
	return b, b.Encode(c, p, args, formats)
}

// Encode is like [Conn.Encode], but reuses the memory of b.
func (b *Bound) Encode(c *Conn, p *Prepared, args []any, formats []int16) (err error) {
	if formats == nil {
		formats = p.formats
	}
	b.Prepared, b.formats = p, formats
	out := outbox{buf: b.messages[:0]}
	if p.text != "" {
		out.parse("", p.text)
	}
	b.messages, err = c.appendBound(out.buf, p, args, formats)
	return cmp.Or(err, out.err)
}

// Size returns the number of bytes that are sent for b.
func (b *Bound) Size() int { return len(b.messages) }

// Fields describes the result columns, with the format in which they are sent. For a OneShot, they come
// with the answer, in [Call.Fields].
func (b *Bound) Fields() []pgconn.FieldDescription {
	fields := slices.Clone(b.Prepared.Fields)
	for i := range fields {
		fields[i].Format = b.formats[i]
	}
	return fields
}

// PrepareAll prepares the statements of a batch. It needs one round trip for all statements that
// are not prepared yet. The parameter wanted and the errors are those of PrepareIf.
func (c *Conn) PrepareAll(ctx context.Context, texts []string, wanted func(*Call) bool) ([]*Prepared, error) {
	all := make([]*Prepared, len(texts))
	known := map[string]*Prepared{}
	var missing []*Prepared
	for i, sql := range texts {
		p := known[sql]
		if p == nil {
			p = c.prepared.find(sql)
		}
		if p == nil {
			p = &Prepared{}
			p.desc.Name, p.desc.SQL = c.newName(), sql
			missing = append(missing, p)
		}
		all[i], known[sql] = p, p
	}
	if missing == nil {
		return all, nil
	}
	if err := c.describeAll(ctx, missing, wanted); err != nil {
		for _, p := range missing {
			c.discarded = append(c.discarded, p.desc.Name) // closing a name that does not exist is no error
		}
		return nil, err
	}
	c.fresh = append(c.fresh, missing...)
	return all, nil
}

// AllKnown reports whether all statements of a batch are already prepared on this connection.
func (c *Conn) AllKnown(texts []string) bool {
	for _, sql := range texts {
		if !c.Known(sql) {
			return false
		}
	}
	return true
}

// keepFresh moves the statements of PrepareAll to the cache. This may remove other statements from
// the cache, and the next call then makes the server close them. Buffer the current call before
// keepFresh, because this call may still use the removed statements.
func (c *Conn) keepFresh() {
	for _, p := range c.fresh {
		if c.Known(p.desc.SQL) || !c.prepared.admit(p.desc.SQL) {
			c.discarded = append(c.discarded, p.desc.Name)
			continue
		}
		c.makeRoom(p.desc.SQL)
		c.prepared.add(p)
	}
	c.fresh = nil
}

// sendBatch sends the statements of a batch.
func (c *Conn) sendBatch(r *Call) {
	c.add(r, step{kind: stepBatch})
	r.left = len(r.Batch)
	for _, b := range r.Batch {
		c.out.buf = append(c.out.buf, b.messages...)
		r.size += len(b.messages)
	}
}

// takeDescription stores the result columns of the statement that is being described.
func (c *Conn) takeDescription(fields []pgconn.FieldDescription) {
	if len(c.describing) > 0 {
		c.described(c.describing[0], fields)
		c.describing = c.describing[1:]
	}
}

// atOnce is the number of bytes that a socket accepts although the server does not read. It is the
// smallest send buffer of usual systems.
const atOnce = 16 << 10

// write sends the buffered messages, about size bytes. If they are larger than 16 KiB, it sends them
// in the background while Next reads. Otherwise both sides could block: the server until the driver
// reads the first answers, and the driver until the server reads the last statements.
func (c *Conn) write(size int) error {
	if size <= atOnce {
		return c.out.send()
	}
	c.writing = true
	c.writer.Go(func() { c.writeErr = c.out.send() })
	return nil
}

// written waits for the end of write. After a failed write, the server may have received a part of
// a message, so the connection cannot be used any more.
func (c *Conn) written() {
	if c.writing {
		c.awaitWriter()
	}
}

// awaitWriter waits for the goroutine that sends a large batch.
func (c *Conn) awaitWriter() {
	c.writer.Wait()
	if c.writing = false; c.writeErr != nil {
		c.Abort(c.writeErr)
		c.writeErr = nil
	}
}
