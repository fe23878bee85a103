package replication

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/wal"
)

// Start requests the WAL of timeline t, beginning at a position. If slot is "", it uses no
// replication slot. Timeline 0 is the server's current one. options is appended to the command
// unchanged.
//
// If started is true, Next returns the stream. If it is false and err is nil, the timeline ended at
// the requested position. The result next is then the start of the following timeline, and the
// connection is ready for commands. Some errors occur only after the stream has begun, for example if
// the server does not have the requested position. Next returns these errors.
func (c *Client) Start(ctx context.Context, slot string, at wal.LSN, t wal.Timeline, options string) (started bool, next wal.Position, err error) {
	var text strings.Builder
	text.WriteString("START_REPLICATION ")
	if slot != "" {
		text.WriteString("SLOT " + quoteIdentifier(slot) + " ")
	}
	text.WriteString("PHYSICAL " + at.String())
	if t != 0 {
		text.WriteString(" TIMELINE " + t.String())
	}
	text.WriteString(options)
	a, err := c.command(ctx, text.String())
	if err != nil {
		return false, wal.Position{}, err
	}
	if a.copy {
		c.begin()
		return true, wal.Position{}, nil
	}
	next, err = nextTimeline(a)
	return false, next, err
}

// begin sets the state for a new stream.
func (c *Client) begin() {
	c.phase, c.left = streaming, 0
	c.writing.Lock()
	defer c.writing.Unlock()
	c.copyDone = false
}

// nextTimeline returns the next timeline in a reply, or zero if there is none.
func nextTimeline(a answer) (wal.Position, error) {
	if len(a.rows) == 0 {
		return wal.Position{}, nil
	}
	row := a.rows[0]
	if len(row) != 2 {
		return wal.Position{}, fmt.Errorf("replication: want 2 columns for the next timeline, got %d", len(row))
	}
	t, err := parseTimeline(row[0])
	if err != nil {
		return wal.Position{}, err
	}
	at, err := wal.ParseLSN(string(row[1]))
	return wal.Position{Timeline: t, LSN: at}, err
}

// parseTimeline parses a timeline in a column of a result.
func parseTimeline(text []byte) (wal.Timeline, error) {
	t, err := strconv.ParseUint(string(text), 10, 32)
	if err != nil || t == 0 {
		return 0, fmt.Errorf("replication: %q is not a timeline", text)
	}
	return wal.Timeline(t), nil
}

// Next waits for the next message of the stream and returns its header. It skips data of
// the previous event that has not been read. For a message of an unknown kind, Size is the
// number of bytes after the kind.
//
// At the end of a timeline, or after StopCopy, it returns KindEnd, and the connection is
// ready for commands. If the server ends the stream with an error that is not fatal, Next
// returns a *pgconn.PgError, and the connection is ready for commands too. The error is
// io.EOF if the server shuts down after it has sent all WAL. After the read deadline has
// passed, Next may be called again.
func (c *Client) Next() (Event, error) {
	if c.phase != streaming {
		return Event{}, errors.New("replication: there is no stream")
	}
	if err := c.skip(c.left); err != nil {
		return Event{}, c.interrupted(err)
	}
	for {
		kind, size, err := c.peek()
		if err != nil {
			return Event{}, c.interrupted(err)
		}
		switch kind {
		case copyData:
			e, err := c.event(size)
			return e, c.interrupted(err)
		case 'c':
			return c.end(size)
		case 'C': // "COPY 0": the server shuts down (WalSndDone)
			c.phase = broken
			return Event{}, io.EOF
		case 'E':
			return Event{}, c.endedByError()
		}
		if err := c.aside(); err != nil {
			return Event{}, c.interrupted(err)
		}
	}
}

// skip discards n bytes of the current event. If it is interrupted, it can be called again.
func (c *Client) skip(n int) error {
	done, err := c.reader.Discard(n)
	c.left -= done
	return err
}

// interrupted returns the error to report for err. A timeout loses no data. After any other
// error, interrupted marks the connection as broken.
func (c *Client) interrupted(err error) error {
	if err == nil {
		return nil
	}
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		return fmt.Errorf("replication: %w", err)
	}
	return c.failed(err)
}

// event reads the header of a CopyData message of size bytes. It consumes nothing until the
// header is complete.
func (c *Client) event(size int) (Event, error) {
	if size == 0 {
		return Event{}, errors.New("empty message in a stream")
	}
	known, err := c.reader.Peek(copyHeader + 1)
	if err != nil {
		return Event{}, err
	}
	e := Event{Kind: known[copyHeader], Size: size - 1}
	header := 1
	switch e.Kind {
	case KindData:
		header = dataHeader
	case KindKeepalive:
		header = keepaliveSize
	}
	if size < header {
		return Event{}, fmt.Errorf("a message of kind %q has %d bytes, want at least %d", e.Kind, size, header)
	}
	b, err := c.reader.Peek(copyHeader + header)
	if err != nil {
		return Event{}, err
	}
	e.fill(b[copyHeader+1:])
	e.Size = size - header
	c.left = e.Size
	_, err = c.reader.Discard(copyHeader + header)
	return e, err
}

// fill sets the fields of the event from the header of its message.
func (e *Event) fill(b []byte) {
	switch e.Kind {
	case KindData:
		e.Start = wal.LSN(binary.BigEndian.Uint64(b))
		e.End = wal.LSN(binary.BigEndian.Uint64(b[8:]))
		e.SentAt = parseTime(b[16:])
	case KindKeepalive:
		e.End = wal.LSN(binary.BigEndian.Uint64(b))
		e.SentAt = parseTime(b[8:])
		e.Reply = b[16] != 0
	}
}

// Read reads the data of the event that Next has returned. It reads less than len(p) bytes only at
// the end of the data. After the last byte it returns io.EOF.
func (c *Client) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if c.left == 0 || c.phase != streaming {
		return 0, io.EOF
	}
	n, err := io.ReadFull(c.reader, p[:min(len(p), c.left)])
	c.left -= n
	return n, c.interrupted(err)
}

// end replies to the server's CopyDone and reads the messages that follow.
func (c *Client) end(size int) (Event, error) {
	if _, err := c.reader.Discard(copyHeader + size); err != nil {
		return Event{}, c.failed(err)
	}
	if err := c.StopCopy(); err != nil {
		return Event{}, c.failed(err)
	}
	a, err := c.readAnswer()
	if err != nil {
		return Event{}, err
	}
	if a.copy {
		return Event{}, c.failed(errors.New("a stream follows the end of a stream"))
	}
	next, err := nextTimeline(a)
	return Event{Kind: KindEnd, Next: next}, err
}

// endedByError returns the error with which the server has ended the stream. Unless it is
// fatal, the connection is ready for commands.
func (c *Client) endedByError() error {
	c.writing.Lock()
	c.copyDone = true
	c.writing.Unlock()
	_, err := c.readAnswer()
	return err
}

// aside handles a message that does not belong to the stream: a parameter, a notice or a
// notification.
func (c *Client) aside() error {
	kind, body, err := c.message(maxAnswer)
	if err != nil {
		return err
	}
	switch kind {
	case 'S':
		return c.report(body)
	case 'N', 'A':
		return nil
	}
	return fmt.Errorf("unexpected message of type %q in a stream", kind)
}
