package pool

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"sync"

	"github.com/jackc/pgx/v5/pgproto3"
)

// An inbox splits the data from the server into messages. pgproto3 can do that too, but it
// allocates an object for each message. Most messages need none.
//
// pgx has its own reader for the time in which it uses the connection. Before one reader takes
// over, the buffer of the other must be empty (see TakeBack). Both read from the same source,
// which includes data that pgx has read in the background.
type inbox struct {
	from    io.Reader
	longest int // the application's limit for the body of a message; 0 for none
	buf     []byte
	rp, wp  int // buf[rp:wp] was received and not handled yet

	kept []byte // the results of a call with Whole, as messages
}

const (
	inboxSize   = 8 << 10   // as much as the server sends at once
	keptInbox   = 128 << 10 // a larger buffer is released after its message
	trustedSize = 32 << 20  // a buffer grows to this size at once if a header announces such a message
	headerSize  = 5         // message type and length
	longestBody = 1 << 30   // PostgreSQL's own limit (PQ_LARGE_MESSAGE_LIMIT)
)

// empty reports whether the buffer has no data.
func (in *inbox) empty() bool { return in.rp == in.wp }

// next returns the type and the body of the next message. The body is valid until the next call.
// If the deadline passes before a message is complete, its beginning stays in the buffer.
func (in *inbox) next() (kind byte, body []byte, err error) {
	for {
		have := in.buf[in.rp:in.wp]
		need := messageSize(have)
		switch {
		case need < headerSize || need > 1+longestBody:
			return 0, nil, fmt.Errorf("the server sent a message of %d bytes", need-1)
		case in.longest > 0 && need-headerSize > in.longest:
			return 0, nil, &pgproto3.ExceededMaxBodyLenErr{MaxExpectedBodyLen: in.longest, ActualBodyLen: need - headerSize}
		case len(have) >= need:
			in.rp += need
			return have[0], have[headerSize:need:need], nil
		}
		if err := in.fill(need); err != nil {
			return 0, nil, err
		}
	}
}

// messageSize returns the size of the message that begins with the bytes in have. If the header is
// incomplete, it returns the size of a header.
func messageSize(have []byte) int {
	if len(have) < headerSize {
		return headerSize
	}
	return 1 + int(binary.BigEndian.Uint32(have[1:headerSize])) // the length includes its own four bytes, but not the type
}

// fill reads more data. Above trustedSize, the buffer grows with the data that arrives, not with the
// length in a message's header.
func (in *inbox) fill(need int) error {
	if in.empty() {
		in.release()
		in.rp, in.wp = 0, 0
		if len(in.buf) == 0 {
			in.buf = make([]byte, inboxSize)
		}
	}
	switch {
	case in.wp < len(in.buf) && in.rp+need <= len(in.buf):
	case need <= len(in.buf):
		in.compact(in.buf)
	case in.rp > 0 || in.wp == len(in.buf):
		small := in.buf
		in.compact(newBuffer(min(need, max(trustedSize, 4*len(small)))))
		reuseBuffer(small)
	}
	n, err := in.from.Read(in.buf[in.wp:])
	in.wp += n
	switch {
	case n > 0 || err == nil:
		return nil
	case errors.Is(err, io.EOF):
		return io.ErrUnexpectedEOF // a server that ends a session normally sends a FATAL error first
	default:
		return err
	}
}

// compact moves the remaining data to the start of a buffer, which may be the old one.
func (in *inbox) compact(to []byte) {
	in.wp = copy(to, in.buf[in.rp:in.wp])
	in.rp, in.buf = 0, to
}

// release releases the buffer if it is large and empty, and reports whether it did so. Other
// connections may use the buffer from then on.
func (in *inbox) release() bool { return len(in.buf) > keptInbox && in.releaseIfEmpty() }

// releaseIfEmpty is release() for a large buffer.
func (in *inbox) releaseIfEmpty() bool {
	if !in.empty() {
		return false
	}
	reuseBuffer(in.buf)
	*in = inbox{from: in.from, longest: in.longest, kept: in.kept}
	return true
}

// unusedBuffers has buffers of 1<<i bytes at index i, up to trustedSize. Because of them, a large
// value takes no more memory than its copy for the application.
var unusedBuffers [26]sync.Pool

// newBuffer returns a buffer of at least size bytes.
func newBuffer(size int) []byte {
	i := bits.Len(uint(size - 1))
	if i >= len(unusedBuffers) {
		return make([]byte, size)
	}
	if b, ok := unusedBuffers[i].Get().(*[]byte); ok {
		return *b
	}
	return make([]byte, 1<<i)
}

// reuseBuffer lets newBuffer return b again. The caller must not use b any more.
func reuseBuffer(b []byte) {
	if i := bits.Len(uint(len(b))) - 1; i < len(unusedBuffers) && len(b) == 1<<i {
		unusedBuffers[i].Put(&b)
	}
}

// Types of the frequent messages from the server. pgproto3 does not decode them.
const (
	kindParseComplete   = '1'
	kindBindComplete    = '2'
	kindCloseComplete   = '3'
	kindCommandComplete = 'C'
	kindCopyData        = 'd'
	kindCopyDone        = 'c'
	kindDataRow         = 'D'
	kindFunctionResult  = 'V'
	kindDescription     = 'T'
	kindEmptyQuery      = 'I'
	kindError           = 'E'
	kindNoData          = 'n'
	kindReady           = 'Z'
)

// decode decodes the less frequent messages.
func decode(kind byte, body []byte) (pgproto3.BackendMessage, error) {
	var msg pgproto3.BackendMessage
	switch kind {
	case 'A':
		msg = new(pgproto3.NotificationResponse)
	case kindError:
		msg = new(pgproto3.ErrorResponse)
	case 'G':
		msg = new(pgproto3.CopyInResponse)
	case 'H':
		msg = new(pgproto3.CopyOutResponse)
	case 'N':
		msg = new(pgproto3.NoticeResponse)
	case 'S':
		msg = new(pgproto3.ParameterStatus)
	case 'W':
		msg = new(pgproto3.CopyBothResponse)
	case 't':
		msg = new(pgproto3.ParameterDescription)
	default:
		return nil, fmt.Errorf("the server sent a message of kind %q, which is not expected here", kind)
	}
	return msg, msg.Decode(body)
}

var errShortRow = errors.New("the server sent a row that ends too early")

// readRow splits a row into its columns. It reuses the slice row if that is large enough. NULL is
// nil; other columns are parts of body.
func readRow(row [][]byte, body []byte) ([][]byte, error) {
	if len(body) < 2 {
		return nil, errShortRow
	}
	n := int(binary.BigEndian.Uint16(body))
	body = body[2:]
	if cap(row) < n || cap(row) > n+keptColumns {
		row = make([][]byte, n)
	}
	row = row[:n]
	for i := range row {
		if len(body) < 4 {
			return nil, errShortRow
		}
		length := int(int32(binary.BigEndian.Uint32(body)))
		body = body[4:]
		switch {
		case length == -1:
			row[i] = nil
		case length < 0 || length > len(body):
			return nil, errShortRow
		default:
			row[i] = body[:length:length]
			body = body[length:]
		}
	}
	return row, nil
}

// keptColumns is the maximum number of unused columns in a row's slice that is reused.
const keptColumns = 32
