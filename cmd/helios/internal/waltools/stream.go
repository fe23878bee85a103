package waltools

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/wal"
)

// logStream reads WAL from a server by the replication protocol. It confirms no positions
// and uses no slot, so it does not affect which WAL the server retains.
type logStream struct {
	ctx    context.Context //nolint:containedctx // Read has no context argument
	client *replication.Client
	stop   func() bool // after a call of stop, the end of ctx no longer closes the client
	host   helios.Host
	start  wal.LSN
	at     wal.LSN // position of the next byte that Read returns
	end    wal.LSN // end of the requested WAL; 0 if the stream has no end
	left   int     // unread bytes of the current message
}

// openStream requests WAL from the first host of cfg that answers. The WAL begins at the page that
// contains the requested position, or at the start of the newest segment if that position is 0.
func openStream(ctx context.Context, cfg *helios.Config, from wal.LSN, follow bool) (*logStream, error) {
	client, host, err := dialReplication(ctx, cfg)
	if err != nil {
		return nil, err
	}
	s := &logStream{ctx: ctx, client: client, host: host}
	if err := s.begin(from, follow); err != nil {
		client.Close() //nolint:errcheck // the connection was only for reading
		return nil, err
	}
	s.stop = context.AfterFunc(ctx, func() { client.Close() }) //nolint:errcheck // it ends the read
	return s, nil
}

// dialReplication connects to the first host that accepts the connection.
func dialReplication(ctx context.Context, cfg *helios.Config) (*replication.Client, helios.Host, error) {
	var all error
	for _, host := range cfg.Hosts {
		config, err := replicationConfig(cfg, host)
		if err != nil {
			return nil, host, cli.Unprefixed(err)
		}
		client, err := replication.Connect(ctx, config)
		if err == nil {
			return client, host, nil
		}
		all = errors.Join(all, err)
	}
	hint := "check the nodes with helios ping"
	if _, refused := errors.AsType[*pgconn.PgError](all); refused {
		hint = "the role needs the REPLICATION attribute, and pg_hba.conf an entry for the database replication"
	}
	return nil, helios.Host{}, cli.Failed(all, hint)
}

// begin starts the stream.
func (s *logStream) begin(from wal.LSN, follow bool) error {
	id, err := s.client.Identify(s.ctx)
	if err != nil {
		return err
	}
	size := wal.SegmentSize(id.SegmentSize) //nolint:gosec // negative values are refused
	if err := size.Check(); err != nil {
		return err
	}
	switch {
	case from > id.Flush && !follow:
		return fmt.Errorf("%s has flushed WAL only up to %s, before %s", s.host, id.Flush, from)
	case from == 0:
		from = size.Start(id.Flush)
	}
	s.start = from.PageStart()
	s.at = s.start
	if !follow {
		s.end = id.Flush
	}
	started, _, err := s.client.Start(s.ctx, "", s.start, 0, "")
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return cli.Failed(pgErr, "if the server has removed the WAL, pass the files from its archive instead")
	}
	if err == nil && !started {
		err = errors.New("the server did not start to send WAL")
	}
	return err
}

// Start returns the position of the first byte.
func (s *logStream) Start() wal.LSN { return s.start }

// Read returns the WAL that the server sends, up to s.end.
func (s *logStream) Read(p []byte) (int, error) {
	for s.left == 0 {
		if s.end != 0 && s.at >= s.end {
			return 0, io.EOF
		}
		if err := s.receive(); err != nil {
			return 0, s.why(err)
		}
	}
	n, err := s.client.Read(p[:min(len(p), s.left)])
	s.left -= n
	s.at += wal.LSN(n) //nolint:gosec // positive
	return n, s.why(err)
}

// why() returns the reason for err: the error of the context if the context has ended, and err
// otherwise. It returns nil if err is nil.
func (s *logStream) why(err error) error {
	if err != nil && s.ctx.Err() != nil {
		return s.ctx.Err()
	}
	return err
}

// receive waits for a message.
func (s *logStream) receive() error {
	e, err := s.client.Next()
	if err != nil {
		return err
	}
	switch e.Kind {
	case replication.KindEnd: // the timeline has ended
		return io.EOF
	case replication.KindData:
		if e.Start != s.at {
			return fmt.Errorf("the server sent WAL from %s on, want %s", e.Start, s.at)
		}
		s.left = e.Size
	case replication.KindKeepalive:
		if e.Reply { // reply, but confirm no position
			return s.client.SendStatus(replication.Status{SentAt: time.Now()})
		}
	}
	return nil
}

// Close closes the connection.
func (s *logStream) Close() error {
	s.stop()
	s.client.Close() //nolint:errcheck // the connection was only for reading
	return nil
}
