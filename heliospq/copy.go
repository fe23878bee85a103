package heliospq

import (
	"cmp"
	"context"
	"database/sql/driver"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/lib/pq"

	"github.com/heliosdb/helios/internal/driver/engine"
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

// abortTimeout limits the wait for the end of an abandoned COPY. Closing the connection has the same effect.
const abortTimeout = time.Second

// A copyIn is the statement of pq.CopyIn. Each Exec adds a row, and one without arguments ends the COPY.
//
// A goroutine reads the answers while the application sends rows. Otherwise both sides could block, when a trigger
// sends notices. See https://www.postgresql.org/docs/current/protocol-flow.html#PROTOCOL-COPY.
type copyIn struct {
	conn   *conn
	socket net.Conn // set before started is closed
	rows   []byte   // not sent yet
	value  []byte   // buffer for the text of one value
	closed bool     // whether the application has ended the COPY

	txCtx context.Context //nolint:containedctx // that of BeginTx, which also limits the COPY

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
	in := &copyIn{conn: c, txCtx: c.inner.TxContext(), started: make(chan struct{}), ended: make(chan struct{})}
	in.reader.Go(func() {
		defer close(in.ended)
		in.err = convertError(c.inner.WithPgx(ctx, func(lent *pgx.Conn) error { return in.receive(ctx, lent.PgConn(), sql) }), sql)
	})
	select {
	case <-in.started:
	case <-in.ended:
	}
	if !in.hasStarted() {
		in.reader.Wait()
		return nil, cmp.Or(in.err, errCopyTo)
	}
	c.copying = in
	return in, nil
}

// isCopying reports whether a COPY has the connection. One that the server has ended with an error gives it up.
func (c *conn) isCopying() bool {
	if in := c.copying; in != nil && isClosed(in.ended) {
		in.reader.Wait()
		c.copying = nil
	}
	return c.copying != nil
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
	in.socket.Close() //nolint:errcheck // answers are missing, and a write may be blocked
	pg.Close(ctx)     //nolint:errcheck // err has the cause
	return err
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

// Exec implements driver.Stmt.
func (in *copyIn) Exec(values []driver.Value) (driver.Result, error) {
	return in.ExecContext(context.Background(), engine.Numbered(values))
}

// ExecContext implements driver.StmtExecContext. Its error may belong to an earlier row, and later calls repeat it.
func (in *copyIn) ExecContext(ctx context.Context, values []driver.NamedValue) (driver.Result, error) {
	var err error
	switch {
	case in.closed:
		return nil, errCopyClosed
	case len(values) == 0:
		err = in.finish(ctx)
		return driver.RowsAffected(in.count), err
	case isClosed(in.ended):
		return nil, in.err
	}
	if err = in.addRow(values); err == nil && len(in.rows) > copyBufferSize {
		err = in.during(ctx, in.flush)
	}
	return driver.RowsAffected(0), err
}

// addRow appends a row to the buffer.
func (in *copyIn) addRow(values []driver.NamedValue) error {
	row := in.rows
	for i, value := range values {
		if i > 0 {
			row = append(row, '\t')
		}
		switch v := value.Value.(type) {
		case nil:
			row = append(row, `\N`...)
		case []byte:
			row = hex.AppendEncode(append(row, `\\x`...), v)
		default:
			var err error
			in.value, err = in.conn.codec.appendValue(in.value[:0], v)
			if err != nil {
				return err
			}
			row = append(row, copyEscapes.Replace(string(in.value))...)
		}
	}
	in.rows = append(row, '\n')
	return nil
}

// during calls f, which may wait for the server. If ctx or the context of the transaction ends first, it closes
// the socket, and pgx cancels the statement (asyncClose in pgconn.go). An error of f means that the COPY has ended.
func (in *copyIn) during(ctx context.Context, f func() error) error {
	interrupt := func() { in.socket.Close() } //nolint:errcheck // the reader reports the failure
	keepForCall, keepForTx := context.AfterFunc(ctx, interrupt), context.AfterFunc(in.txCtx, interrupt)
	err := f()
	keptForCall, keptForTx := keepForCall(), keepForTx()
	switch {
	case !keptForCall || !keptForTx:
		interrupt() // its goroutine may be late, and nothing may be committed after the error, even if f has succeeded
	case err == nil:
		return nil
	}
	in.reader.Wait()
	if ended := cmp.Or(ctx.Err(), in.txCtx.Err()); ended != nil {
		in.err = fmt.Errorf("helios: COPY was interrupted: %w", ended)
	}
	return in.err
}

// flush sends the buffered rows.
func (in *copyIn) flush() error {
	err := in.send(&pgproto3.CopyData{Data: in.rows})
	in.rows = in.rows[:0]
	return err
}

// Close implements driver.Stmt. It ends the COPY, and returns its error.
func (in *copyIn) Close() error {
	if in.closed {
		return nil
	}
	return in.finish(context.Background())
}

// finish sends the remaining rows, and ends the COPY.
func (in *copyIn) finish(ctx context.Context) error {
	return in.end(ctx, &pgproto3.CopyData{Data: in.rows}, &pgproto3.CopyDone{})
}

// abort ends a running COPY without its rows. It may be called for nil.
func (in *copyIn) abort() {
	if in == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), abortTimeout)
	defer cancel()
	in.end(ctx, &pgproto3.CopyFail{Message: "the COPY was not completed"}) //nolint:errcheck // the transaction has failed
}

// end sends the last messages, and waits for the answers.
func (in *copyIn) end(ctx context.Context, last ...pgproto3.FrontendMessage) error {
	in.closed = true
	if in.conn.copying != in { // the connection may be in use again
		return in.err
	}
	in.conn.copying = nil
	return in.during(ctx, func() error {
		for _, m := range last {
			if !isClosed(in.ended) {
				in.send(m) //nolint:errcheck // the reader reports a broken connection
			}
		}
		in.reader.Wait()
		return in.err
	})
}

// Query implements driver.Stmt.
func (in *copyIn) Query([]driver.Value) (driver.Rows, error) { return nil, pq.ErrNotSupported }

// NumInput implements driver.Stmt.
func (in *copyIn) NumInput() int { return -1 }
