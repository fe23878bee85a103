package pool

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// Event is the result of Next.
type Event uint8

const (
	// EventEnd means that the whole call was answered.
	EventEnd Event = iota
	// EventRow means that Row returns a row of the application's statement.
	EventRow
	// EventResult means that the next result of a Text begins. Fields describes its columns.
	EventResult
	// EventComplete means that a statement of a Batch was executed. Tag and Affected describe this
	// statement.
	EventComplete
)

// Next reads until there is a row or a result for the application, or the end of the call. After
// the end it returns EventEnd again.
//
// Next does not return the errors of the server. After EventEnd, the first one is in the call's
// field Err. Next returns a *[LostError], [ErrCopy], or an *[InterruptedError] if the context given
// to Send has ended.
//
// If Whole is set, Next returns the rows only after the call is known to be committed. Without a
// commit it returns no row, so that the call may be executed again. If the answer is longer than
// 64 KiB, Next returns the rows as they arrive.
func (c *Conn) Next(ctx context.Context) (Event, error) {
	switch {
	case c.call.recalled:
		return c.recall()
	case c.owed == 0:
		return EventEnd, nil
	}
	for {
		kind, body, err := c.in.next()
		if err != nil {
			return EventEnd, c.failure(ctx, err)
		}
		if r := &c.call; kind == kindDataRow && r.Whole && !r.endKnown && c.current().kind == stepMain {
			c.in.unread(body)
			c.findEnd(r)
			continue
		}
		event, found, err := c.receive(kind, body)
		switch {
		case err == ErrCopy: //nolint:errorlint // take returns it unwrapped
			c.disarm()
			return EventEnd, err
		case err != nil:
			c.Abort(err)
			return EventEnd, c.failure(ctx, err)
		case !found:
		case event == EventEnd:
			c.written()
			c.disarm()
			if c.call.copying {
				return event, ErrCopy
			}
			return event, nil
		default:
			return event, nil
		}
	}
}

// mostWhole is the maximum size of an answer that is kept until its commit is known.
const mostWhole = 64 << 10

// findEnd finds out how a call with Whole ends, before Next returns its first row. A server that is
// being shut down can send the rows of a write, and then a FATAL error instead of the commit. If
// the application had these rows, the write could not be sent again. The wait costs little, because
// the server sends a short answer in one piece, at the Sync.
func (c *Conn) findEnd(r *Call) {
	// If the call has no End, its last Sync commits. r.n+1 is more than the number of statements, so
	// that the method ahead reads up to the answer to this Sync.
	statements := r.n + 1
	for i := r.at; i < r.n && r.End != HelperNone; i++ {
		if r.steps[i] == (step{kind: stepHelper, helper: r.End}) {
			statements = i - r.at + 1
		}
	}
	r.endKnown = true
	if c.in.ahead(statements, mostWhole) == broken {
		r.dropped = c.in.rest()
	}
}

// Recall makes the dropped rows of a call with Whole available: Next returns them, and then the
// end. Call it if this connection was lost, and another one has shown that the call was committed.
// Recall returns false, and does nothing, if no rows were dropped.
func (c *Conn) Recall() bool {
	r := &c.call
	if r.dropped == nil {
		return false
	}
	c.in = inbox{from: strings.NewReader(""), buf: r.dropped, wp: len(r.dropped)}
	r.recalled, r.dropped = true, nil
	return true
}

// recall returns the next of the dropped rows.
func (c *Conn) recall() (Event, error) {
	for {
		kind, body, err := c.in.next()
		switch {
		case err != nil || kind == kindCommandComplete:
			c.in.rp = c.in.wp    // drop later messages, which do not belong to Main, or an incomplete message
			return EventEnd, nil //nolint:nilerr // see above
		case kind == kindDataRow:
			c.row, err = readRow(c.row, body)
			return EventRow, err
		}
	}
}

// receive handles one message. found reports whether the message is an event for the application.
func (c *Conn) receive(kind byte, body []byte) (event Event, found bool, err error) {
	switch kind {
	case kindCloseComplete, kindCopyData, kindCopyDone:
	case kindNoData:
		c.takeDescription(nil)
	case kindBindComplete:
		c.call.bound = c.call.at + 1
	case kindParseComplete:
		c.takeParsed()
	case kindDataRow:
		found, err = c.takeRow(body)
		return EventRow, found, err
	case kindCommandComplete:
		found = c.current().kind == stepBatch
		c.takeComplete(body[:max(len(body)-1, 0)]) // without the zero byte at its end
		return EventComplete, found, nil
	case kindEmptyQuery:
		found = c.current().kind == stepBatch
		c.takeComplete(nil)
		return EventComplete, found, nil
	case kindReady:
		if len(body) != 1 {
			return EventEnd, false, errors.New("the server sent an invalid ReadyForQuery")
		}
		found = c.takeReady(body[0])
		if c.in.release() {
			clear(c.row[:cap(c.row)]) // the columns were parts of the released buffer
		}
		return EventEnd, found, nil
	default:
		return c.receiveRare(kind, body)
	}
	return EventEnd, false, nil
}

// receiveRare is receive() for the messages that pgproto3 decodes.
func (c *Conn) receiveRare(kind byte, body []byte) (event Event, found bool, err error) {
	msg, err := decode(kind, body)
	if err != nil {
		return EventEnd, false, err
	}
	if m, ok := msg.(*pgproto3.RowDescription); ok {
		c.call.Fields = fieldDescriptions(m)
		c.takeDescription(c.call.Fields)
		return EventResult, c.current().kind == stepSimple, nil
	}
	return EventEnd, false, c.take(msg)
}

// AwaitPosition reads the answer to a HelperPosition that has a Sync of its own. Next reads the
// messages after it. AwaitPosition returns the same errors as Next.
func (c *Conn) AwaitPosition(ctx context.Context) error {
	for owed := c.owed; c.owed == owed; {
		kind, body, err := c.in.next()
		if err != nil {
			return c.failure(ctx, err)
		}
		if _, _, err = c.receive(kind, body); err != nil {
			c.Abort(err)
			return c.failure(ctx, err)
		}
	}
	return nil
}

// Drain reads the call to its end and ignores the rows.
func (c *Conn) Drain(ctx context.Context) error {
	for {
		event, err := c.Next(ctx)
		if err != nil || event == EventEnd {
			return err
		}
	}
}

// Row returns the row that Next has found. It is valid until the next call of Next.
func (c *Conn) Row() [][]byte { return c.row }

// current returns the step whose answer comes next.
func (c *Conn) current() step {
	if c.call.at >= c.call.n {
		return step{kind: stepSync}
	}
	return c.call.steps[c.call.at]
}

// takeRow handles a row, and reports whether it is for the application.
func (c *Conn) takeRow(body []byte) (bool, error) {
	s := c.current()
	if s.kind == stepBegin || s.kind == stepSync || s.kind == stepMain && c.call.dropped != nil {
		return false, nil
	}
	row, err := readRow(c.row, body)
	if err != nil {
		return false, err
	}
	c.row = row
	if s.kind == stepHelper {
		c.takeHelperRow(s.helper, row)
		return false, nil
	}
	return true, nil
}

// takeReady handles the answer to a Sync, and reports whether it was the last one.
func (c *Conn) takeReady(txStatus byte) bool {
	c.txStatus = txStatus
	c.owed--
	r := &c.call
	if c.owed == 0 && r.Unconfirmed {
		r.Unconfirmed, r.Warned = false, r.Warned || !r.confirmed
	}
	for r.at < r.n {
		kind := r.steps[r.at].kind
		r.at++
		r.Answered = r.Answered || r.Completed
		if kind >= stepSync {
			break
		}
	}
	return c.owed == 0
}

// take handles the less frequent messages.
func (c *Conn) take(msg pgproto3.BackendMessage) error {
	switch m := msg.(type) {
	case *pgproto3.ErrorResponse:
		c.takeError(m)
	case *pgproto3.NoticeResponse:
		c.takeNotice(m)
	case *pgproto3.ParameterStatus:
		c.takeStatus(m)
	case *pgproto3.ParameterDescription:
		if len(c.describing) > 0 {
			c.describing[0].desc.ParamOIDs = slices.Clone(m.ParameterOIDs)
		}
	case *pgproto3.NotificationResponse:
		c.takeNotification(m)
	case *pgproto3.CopyInResponse:
		return c.refuseCopy()
	case *pgproto3.CopyOutResponse, *pgproto3.CopyBothResponse:
		return ErrCopy
	}
	return nil
}

// refuseCopy ends a COPY FROM STDIN that waits for data. The server ignores the Sync that was sent
// with the COPY, and answers the Sync sent here instead. After a simple query, it answers both the
// query and this Sync.
func (c *Conn) refuseCopy() error {
	c.call.copying = true
	if c.current().kind == stepSimple {
		c.owed++
	}
	c.written()
	c.out.addTexts('f', ErrCopy.Error()) // CopyFail
	c.out.add(syncMessage)
	return c.out.send()
}

// takeComplete notes that a statement was executed to its end.
func (c *Conn) takeComplete(tag []byte) {
	r := &c.call
	switch s := c.current(); s.kind {
	case stepMain:
		r.Completed, r.Affected, r.Tag = true, affected(tag), c.keepTag(tag)
		r.at++
	case stepSimple:
		r.Completed, r.Affected, r.Tag = true, affected(tag), c.keepTag(tag)
		r.TextCommitted = r.TextCommitted || endsTransaction(tag)
	case stepBatch:
		r.Affected, r.Tag = affected(tag), c.keepTag(tag)
		r.TextCommitted = r.TextCommitted || endsTransaction(tag)
		if r.left--; r.left == 0 {
			r.Completed = true
			r.at++
		}
	case stepHelper:
		if s.helper == r.End {
			r.EndTag = endTag(tag)
		}
		r.confirmed = r.confirmed || s.helper == helperConfirm
		r.at++
	case stepBegin:
		r.at++
	case stepSync:
	}
}

// endsTransaction reports whether tag is that of a statement after which no ROLLBACK is possible.
func endsTransaction(tag []byte) bool {
	return bytes.HasPrefix(tag, []byte("COMMIT")) || string(tag) == "PREPARE TRANSACTION"
}

// keepTag copies a command tag to a buffer of the connection.
func (c *Conn) keepTag(tag []byte) []byte {
	c.tag = append(c.tag[:0], tag...)
	return c.tag
}

// takeParsed notes that a helper statement is prepared.
func (c *Conn) takeParsed() {
	if s := c.current(); s.kind == stepHelper {
		c.helpers.prepared[s.helper] = true
	}
}

// takeError keeps the first error. The server skips all steps up to the next Sync.
func (c *Conn) takeError(m *pgproto3.ErrorResponse) {
	r := &c.call
	answer, at, atBind := pgconn.ErrorResponseToPgError(m), r.stage(), r.binding()
	r.confirmed = false
	if r.Err == nil {
		r.Err, r.ErrAt, r.ErrAtBind = answer, at, atBind
	}
	for r.at < r.n && r.steps[r.at].kind < stepSync {
		r.at++
	}
	switch {
	case m.SeverityUnlocalized == "PANIC": // the server may have been writing a commit
		r.Fatal, r.endReason = true, answer
	case m.Severity == "FATAL" || m.SeverityUnlocalized == "FATAL":
		r.Fatal, r.endReason, r.lastWords = true, answer, answer
		r.unexecuted = at == StageBefore || at == StageMain && atBind
	}
}

// binding reports whether the answer to the Bind of the current step is still missing. The server
// has then not begun to execute this step.
func (r *Call) binding() bool {
	return r.at < r.n && r.steps[r.at].kind < stepSync && r.bound != r.at+1
}

// stage returns the part of the call to which the current step belongs.
func (r *Call) stage() Stage {
	for i := range r.n {
		switch kind := r.steps[i].kind; {
		case kind != stepMain && kind != stepSimple && kind != stepBatch:
		case r.at < i:
			return StageBefore
		case r.at == i, r.at == i+1 && r.at < r.n && r.steps[r.at].kind == stepSync:
			return StageMain // the Sync after the statement commits it, so an error of this Sync belongs to the statement
		default:
			return StageAfter
		}
	}
	return StageAfter
}

// affected returns the row count at the end of a command tag, such as UPDATE 3 or INSERT 0 1; 0
// if there is none.
func affected(tag []byte) int64 {
	n, scale := int64(0), int64(1)
	for _, d := range slices.Backward(tag) {
		if d == ' ' && scale > 1 {
			return n
		}
		if d < '0' || d > '9' {
			return 0
		}
		n += int64(d-'0') * scale
		scale *= 10
	}
	return 0
}

// endTag returns the tag of a COMMIT or ROLLBACK without allocating.
func endTag(tag []byte) string {
	if string(tag) == "COMMIT" {
		return "COMMIT"
	}
	return "ROLLBACK"
}

// fieldDescriptions copies the columns, because the message is reused.
func fieldDescriptions(m *pgproto3.RowDescription) []pgconn.FieldDescription {
	fields := make([]pgconn.FieldDescription, len(m.Fields))
	for i, f := range m.Fields {
		fields[i] = pgconn.FieldDescription{
			Name:                 string(f.Name),
			TableOID:             f.TableOID,
			TableAttributeNumber: f.TableAttributeNumber,
			DataTypeOID:          f.DataTypeOID,
			DataTypeSize:         f.DataTypeSize,
			TypeModifier:         f.TypeModifier,
			Format:               f.Format,
		}
	}
	return fields
}
