package relay

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/must"
)

// A recordingListener also sends each accepted connection to a channel.
type recordingListener struct {
	net.Listener
	accepted chan net.Conn
}

func (l recordingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		l.accepted <- conn
	}
	return conn, err
}

// relayOnLoopback runs a relay with Zstandard on a real socket until the test ends.
func relayOnLoopback(t *testing.T) recordingListener {
	t.Helper()
	n := newMemNet()
	cfg := DefaultConfig()
	cfg.Source, cfg.BufferSize, cfg.Zstd = []*pgconn.Config{n.config(t, newOrigin(t, n, 1).l.Addr(), "")}, MinBufferSize, new(countingCodec)
	cfg.Log = slog.New(slog.DiscardHandler)
	r, err := New(cfg)
	must.OK(t, err)
	socket, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must.OK(t, err)
	l := recordingListener{socket, make(chan net.Conn, 10)}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx, l) })
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return l
}

// unsentLimit returns TCP_NOTSENT_LOWAT of a connection.
func unsentLimit(t *testing.T, conn net.Conn) (limit int) {
	t.Helper()
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err == nil {
		raw.Control(func(fd uintptr) { limit, err = syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, notSentLowat) })
	}
	must.OK(t, err)
	return limit
}

// With the limit, a relay needs a quarter more processor time for standbys that catch up.
func TestOnlyAStreamWithZstdLimitsItsUnsentBytes(t *testing.T) {
	for name, tt := range map[string]struct {
		options string
		want    bool
	}{
		"a standby":              {"", false},
		"a relay with LZ4":       {fmt.Sprintf(" (%s '1', %s '1')", frameOption, lz4Option), false},
		"a relay with Zstandard": {fmt.Sprintf(" (%s '1', %s '1', %s '1')", frameOption, lz4Option, zstdOption), true},
	} {
		t.Run(name, func(t *testing.T) {
			l := relayOnLoopback(t)
			cfg, err := pgconn.ParseConfig("postgres://repl@" + l.Addr().String() + "?sslmode=disable")
			must.OK(t, err)
			client, err := replication.Connect(t.Context(), cfg)
			must.OK(t, err)
			defer client.Close()
			if _, _, err := client.Start(t.Context(), "", fromStart.LSN, fromStart.Timeline, tt.options); err != nil {
				t.Fatal(err)
			}
			if got := unsentLimit(t, <-l.accepted); (got == maxMessage) != tt.want {
				t.Errorf("TCP_NOTSENT_LOWAT is %d; want the relay's limit: %v", got, tt.want)
			}
		})
	}
}
