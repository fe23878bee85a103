package pool

import (
	"cmp"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
)

// A Bound is a prepared statement with its encoded arguments, as a part of a batch.
type Bound struct {
	Prepared *Prepared

	formats  []int16 // of the result columns
	messages []byte  // Bind and Execute
}

// Encode is like [Conn.Encode], but reuses the memory of b.
func (b *Bound) Encode(c *Conn, p *Prepared, args []any, formats []int16) error {
	return b.EncodeWith(nil, c, p, args, formats)
}

// EncodeWith is like Encode, with an encoder as for [Conn.BindWith].
func (b *Bound) EncodeWith(e Encoder, c *Conn, p *Prepared, args []any, formats []int16) (err error) {
	if formats == nil {
		formats = p.formats
	}
	b.Prepared, b.formats = p, formats
	out := outbox{buf: b.messages[:0]}
	if p.text != "" {
		out.parse("", p.text)
	}
	b.messages, err = c.appendBound(out.buf, e, p, args, formats)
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
