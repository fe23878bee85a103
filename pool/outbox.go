package pool

import (
	"encoding/binary"
	"fmt"
	"io"
)

// An outbox collects the messages of one flush. pgproto3 can do that too, but for a small statement it
// takes longer than all other work of this package. The formats are those in
// https://www.postgresql.org/docs/current/protocol-message-formats.html.
type outbox struct {
	to    io.Writer
	buf   []byte
	later []byte // the messages that holdBack has removed
	err   error  // why a message cannot be sent; returned by the next send
}

// keptOutbox is the size in bytes above which a buffer is released after its flush.
const keptOutbox = 16 << 10

// send writes all messages.
func (o *outbox) send() error {
	buf, err := o.buf, o.err
	o.buf, o.err = o.buf[:0], nil
	if cap(buf) > keptOutbox {
		o.buf = nil
	}
	if err != nil || len(buf) == 0 {
		return err
	}
	_, err = o.to.Write(buf)
	return err
}

// Messages that always have the same content.
const (
	syncMessage      = "S\x00\x00\x00\x04"
	flushMessage     = "H\x00\x00\x00\x04"
	terminateMessage = "X\x00\x00\x00\x04"
	executeMessage   = "E\x00\x00\x00\x09\x00\x00\x00\x00\x00" // the unnamed portal, without a limit of rows
	describePortal   = "D\x00\x00\x00\x06P\x00"                // the unnamed portal
)

// add appends encoded messages, such as one of these.
func (o *outbox) add(message string) { o.buf = append(o.buf, message...) }

// addTexts appends a message that consists of texts. Each ends with a zero byte.
func (o *outbox) addTexts(kind byte, texts ...string) {
	start := len(o.buf)
	o.buf = beginMessage(o.buf, kind)
	for _, text := range texts {
		o.buf = append(append(o.buf, text...), 0)
	}
	o.end(start)
}

// end completes the message that begins at start.
func (o *outbox) end(start int) {
	if err := endMessage(o.buf[start:]); err != nil && o.err == nil {
		o.err = err
	}
}

// parse prepares a statement, without types for its parameters.
func (o *outbox) parse(name, sql string) {
	start := len(o.buf)
	o.buf = beginMessage(o.buf, 'P')
	o.buf = append(append(o.buf, name...), 0)
	o.buf = append(append(o.buf, sql...), 0, 0, 0)
	o.end(start)
}

// describe asks for the parameters and columns of a prepared statement.
func (o *outbox) describe(name string) { o.addTexts('D', "S"+name) }

// forget closes a prepared statement.
func (o *outbox) forget(name string) { o.addTexts('C', "S"+name) }

// executeBinary executes a prepared statement without parameters. Its results are in binary format.
func (o *outbox) executeBinary(name string) {
	start := len(o.buf)
	o.buf = append(beginBind(o.buf, name), 0, 0, 0, 0, 0, 1, 0, 1) // no parameters, and one format for all columns
	o.end(start)
	o.add(executeMessage)
}

// beginBind appends a Bind message for a prepared statement, up to its parameters.
func beginBind(b []byte, name string) []byte {
	b = append(beginMessage(b, 'B'), 0) // the unnamed portal
	return append(append(b, name...), 0)
}

// beginMessage appends the header of a message, without its length.
func beginMessage(b []byte, kind byte) []byte { return append(b, kind, 0, 0, 0, 0) }

// endMessage writes the length into the header of a complete message.
func endMessage(message []byte) error {
	size := len(message) - 1 // the length does not include the type
	if size > longestMessage {
		return tooLong(size)
	}
	binary.BigEndian.PutUint32(message[1:], uint32(size))
	return nil
}

// longestMessage is the greatest length of a message that PostgreSQL accepts (PQ_LARGE_MESSAGE_LIMIT in
// libpq/pqcomm.h, and MaxAllocSize).
const longestMessage = 1<<30 - 2

// tooLong is the error for a message that the server would refuse by closing the connection.
func tooLong(size int) error {
	return fmt.Errorf("the statement has %d bytes with its arguments: PostgreSQL takes less than 1 GiB", size)
}
