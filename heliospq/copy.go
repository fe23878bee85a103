package heliospq

import (
	"context"
	"database/sql/driver"
	"encoding/hex"
	"errors"
	"net"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/lib/pq"

	"github.com/heliosdb/helios/router"
)

// Errors of COPY, with the texts of lib/pq (copy.go).
var (
	errCopyClosed    = errors.New("pq: copyin statement has already been closed")
	errCopyBinary    = errors.New("pq: only text format supported for COPY")
	errCopyTo        = errors.New("pq: COPY TO is not supported")
	errCopyOutsideTx = errors.New("pq: COPY is only allowed inside a transaction")
)

// copyBufferSize is the number of bytes after which rows are sent.
const copyBufferSize = 63 << 10

// A copyIn is the statement of pq.CopyIn. Each Exec adds a row, and one without arguments ends the COPY.
//
// A goroutine reads the answers while the application sends rows. Otherwise both sides could block, when a trigger
// sends notices. See https://www.postgresql.org/docs/current/protocol-flow.html#PROTOCOL-COPY.
type copyIn struct {
	conn   *conn
	socket net.Conn // set before started is closed
	rows   []byte   // not sent yet
	value  []byte   // buffer for the text of one value

	reader  sync.WaitGroup
	started chan struct{} // closed when the server expects rows
	ended   chan struct{} // closed when the server has ended the COPY; the next two fields are then set
	count   int64
	err     error
}

// beginCopy sends a COPY FROM STDIN, and waits until the server expects its rows.
func (c *conn) beginCopy(ctx context.Context, sql string) (driver.Stmt, error) {
	switch stmt := router.Classify(sql); {
	case !c.inner.InTransaction():
		return nil, errCopyOutsideTx
	case !stmt.Is(router.CopiesWithClient): // of a file or a program
		return c.prepareText(ctx, sql)
	}
	in := &copyIn{conn: c, started: make(chan struct{}), ended: make(chan struct{})}
	in.reader.Go(func() {
		defer close(in.ended)
		in.err = convertError(c.inner.WithPgx(ctx, func(lent *pgx.Conn) error { return in.receive(ctx, lent.PgConn(), sql) }), sql)
	})
	select {
	case <-in.started:
		c.copying = in
		return in, nil
	case <-in.ended:
		in.reader.Wait()
		if in.err == nil {
			in.err = errCopyTo
		}
		return nil, in.err
	}
}

// receive sends the statement and reads all answers. ctx counts only until the server expects rows.
func (in *copyIn) receive(ctx context.Context, pg *pgconn.PgConn, sql string) (failure error) {
	in.socket = pg.Conn()
	err := in.send(&pgproto3.Query{String: sql})
	for err == nil {
		var message pgproto3.BackendMessage
		message, err = pg.ReceiveMessage(ctx)
		switch m := message.(type) {
		case *pgproto3.CopyInResponse:
			if m.OverallFormat != 0 || in.hasStarted() {
				failure = errCopyBinary
				err = in.send(&pgproto3.CopyFail{Message: failure.Error()})
				continue
			}
			ctx = context.WithoutCancel(ctx)
			close(in.started)
		case *pgproto3.CopyOutResponse:
			failure = errCopyTo
		case *pgproto3.CommandComplete:
			in.count = pgconn.NewCommandTag(string(m.CommandTag)).RowsAffected()
		case *pgproto3.ErrorResponse:
			if failure == nil {
				failure = pgconn.ErrorResponseToPgError(m)
			}
		case *pgproto3.ReadyForQuery:
			return failure
		}
	}
	return errors.Join(err, pg.Close(ctx)) // answers are missing
}

func (in *copyIn) hasStarted() bool { return isClosed(in.started) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// send writes one message. A server that has ended the COPY with an error ignores the further messages of the COPY.
func (in *copyIn) send(m pgproto3.FrontendMessage) error {
	encoded, err := m.Encode(nil)
	if err == nil {
		_, err = in.socket.Write(encoded)
	}
	if err != nil {
		in.socket.Close() //nolint:errcheck // it ends the reader, which reports the failure
	}
	return err
}

// copyEscapes are those of the text format (https://www.postgresql.org/docs/current/sql-copy.html).
var copyEscapes = strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`, "\t", `\t`)

// Exec implements driver.Stmt. Its error may belong to an earlier row.
func (in *copyIn) Exec(values []driver.Value) (driver.Result, error) {
	switch {
	case in.conn.copying != in:
		return nil, errCopyClosed
	case len(values) == 0 || isClosed(in.ended):
		err := in.Close()
		return driver.RowsAffected(in.count), err
	}
	row := in.rows
	for i, value := range values {
		if i > 0 {
			row = append(row, '\t')
		}
		switch v := value.(type) {
		case nil:
			row = append(row, `\N`...)
		case []byte:
			row = hex.AppendEncode(append(row, `\\x`...), v)
		default:
			var err error
			if in.value, err = in.conn.connector.appendValue(in.value[:0], v); err != nil {
				return nil, err
			}
			row = append(row, copyEscapes.Replace(string(in.value))...)
		}
	}
	in.rows = append(row, '\n')
	if len(in.rows) > copyBufferSize && in.flush() != nil {
		return nil, in.Close()
	}
	return driver.RowsAffected(0), nil
}

// flush sends the buffered rows.
func (in *copyIn) flush() error {
	err := in.send(&pgproto3.CopyData{Data: in.rows})
	in.rows = in.rows[:0]
	return err
}

// Close implements driver.Stmt. It ends the COPY, and returns its error.
func (in *copyIn) Close() error {
	if in.conn.copying != in {
		return nil
	}
	if !isClosed(in.ended) {
		in.flush() //nolint:errcheck // the reader reports a broken connection
	}
	return in.end(&pgproto3.CopyDone{})
}

// abort ends a running COPY without its rows. It may be called for nil.
func (in *copyIn) abort() {
	if in != nil {
		in.end(&pgproto3.CopyFail{Message: "the COPY was not completed"}) //nolint:errcheck // the transaction has failed
	}
}

// end sends the last message, and waits for the answers.
func (in *copyIn) end(last pgproto3.FrontendMessage) error {
	if !isClosed(in.ended) {
		in.send(last) //nolint:errcheck // the reader reports a broken connection
	}
	in.reader.Wait()
	in.conn.copying = nil
	return in.err
}

// Query implements driver.Stmt.
func (in *copyIn) Query([]driver.Value) (driver.Rows, error) { return nil, pq.ErrNotSupported }

// NumInput implements driver.Stmt.
func (in *copyIn) NumInput() int { return -1 }
