package pool

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/internal/front"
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
// If Whole is set, Next returns the first event only when the call has ended, or when its results are longer
// than 64 KiB. Idle tells which. If the connection breaks before, it returns no result, so that the call may be
// executed again.
func (c *Conn) Next(ctx context.Context) (Event, error) {
	if r := &c.call; r.Whole {
		if !r.gathered {
			if err := c.keepResults(ctx); err != nil {
				return EventEnd, err
			}
		}
		if event, found, err := c.recall(); found {
			return event, err
		}
		if r.recalled && r.lost {
			return EventEnd, nil
		}
	}
	for c.owed > 0 {
		kind, body, err := c.in.next()
		if err != nil {
			return EventEnd, c.failure(ctx, err)
		}
		switch event, found, err := c.receive(kind, body); {
		case err != nil || found && event == EventEnd:
			return EventEnd, c.ended(ctx, err)
		case found:
			return event, nil
		}
	}
	return EventEnd, nil
}

// ended returns the result of Next after the last message of the call, or after receive has returned err.
func (c *Conn) ended(ctx context.Context, err error) error {
	switch {
	case err == ErrCopy: //nolint:errorlint // take returns it unwrapped
		c.disarm()
		c.call.Withheld, c.call.due = c.call.due, false
		return err
	case err != nil:
		c.Abort(err)
		return c.failure(ctx, err)
	}
	c.written()
	c.disarm()
	if c.call.copying {
		return ErrCopy
	}
	return nil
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
		if c.unnamed && c.namedProof.ended(&c.out) {
			return EventEnd, false, unfinished(c.out.send())
		}
		if found = c.takeReady(body[0]); found && c.call.due {
			return EventEnd, false, c.sendDue()
		}
		if len(c.out.later) > 0 {
			return EventEnd, false, c.sendHeldBack()
		}
		if c.in.release() {
			clear(c.row[:cap(c.row)]) // the columns were parts of the released buffer
		}
		return EventEnd, found, nil
	case kindDescription:
		if p := c.running(); p != nil && c.reparses(p) {
			return EventEnd, false, c.checkColumns(p, body)
		}
		err = c.takeFields(body)
		c.takeDescription(c.call.Fields)
		return EventResult, c.current().kind == stepSimple, err
	default:
		msg, err := decode(kind, body)
		if err == nil {
			err = c.take(msg)
		}
		return EventEnd, false, err
	}
	return EventEnd, false, nil
}

// takeFields stores the columns of a RowDescription in the call.
func (c *Conn) takeFields(body []byte) error {
	var m pgproto3.RowDescription
	err := m.Decode(body)
	c.call.Fields = fieldDescriptions(&m)
	return err
}

// AwaitPosition reads the answer to a HelperPosition that has a Sync of its own. Next reads the
// messages after it. AwaitPosition returns the same errors as Next. It must not be used behind a pooler.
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
	if s.kind == stepBegin || s.kind == stepSync {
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
	if c.owed == 0 && r.Unconfirmed && !r.due {
		r.Unconfirmed, r.Warned = false, r.Warned || !r.confirmed
	}
	for r.at < r.n {
		kind := r.steps[r.at].kind
		r.at++
		r.Answered = r.Answered || r.Completed && !r.CommitApart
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
	if c.namedProof.refused(r, m.Code) {
		return
	}
	answer, at, atBind := pgconn.ErrorResponseToPgError(m), r.stage(), r.binding()
	r.confirmed, r.due = false, false
	if c.current() == (step{kind: stepHelper, helper: helperPrimary}) && m.Code == "22012" { // division_by_zero
		answer, c.inRecovery = errStandby(), true
	}
	if r.Err == nil {
		r.Err, r.ErrAt, r.ErrAtBind = answer, at, atBind
	}
	for r.at < r.n && r.steps[r.at].kind < stepSync {
		r.at++
	}
	switch {
	case m.SeverityUnlocalized == "PANIC", // the server may have been writing a commit
		m.Severity == "FATAL" && m.Code == front.OwnCode && m.Routine == "": // a pooler does not know what its server has done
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
