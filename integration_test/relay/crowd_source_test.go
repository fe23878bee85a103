package relay_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/wal"
)

// A fakeSource is a server with generated WAL. It sends WAL as fast as the client reads it, from
// any position, and tests can check every byte.
type fakeSource struct {
	t        testing.TB
	server   *replication.Server
	listener net.Listener
	running  sync.WaitGroup

	mu      sync.Mutex
	end     wal.LSN       // guarded by mu; end of the generated WAL
	changed chan struct{} // guarded by mu; closed when end has changed
	conns   []net.Conn    // guarded by mu
}

const (
	fakeBegin = wal.LSN(0x1000000)
	// fakePeriod is the number of bytes after which the WAL repeats. It is prime, so that data
	// shifted by the length of a page, chunk or buffer is always wrong.
	fakePeriod      = 1_000_003
	fakeMessageSize = 128 << 10
)

// fakeWAL returns one period and the beginning of the next one, so that every message is a slice of
// the result.
var fakeWAL = sync.OnceValue(func() []byte {
	var seed [32]byte
	water := make([]byte, fakePeriod+fakeMessageSize)
	rand.NewChaCha8(seed).Read(water[:fakePeriod])
	copy(water[fakePeriod:], water)
	return water
})

// startFakeSource starts a server whose WAL is empty.
func startFakeSource(t testing.TB) *fakeSource {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	pgtest.OK(t, err)
	w := &fakeSource{t: t, listener: listener, end: fakeBegin, changed: make(chan struct{})}
	w.server = &replication.Server{
		Authenticate: func(replication.Startup) replication.Method { return replication.Trust },
		Parameters: func() map[string]string {
			return map[string]string{"server_version": "15.18", "integer_datetimes": "on", "in_hot_standby": "off"}
		},
	}
	w.running.Go(w.accept)
	t.Cleanup(w.close)
	return w
}

func (w *fakeSource) conninfo() string { return conninfoTo(w.t, w.listener.Addr().String()) }

func (w *fakeSource) close() {
	w.listener.Close()
	w.mu.Lock()
	for _, c := range w.conns {
		c.Close()
	}
	w.mu.Unlock()
	w.running.Wait()
}

// flow adds n bytes to the WAL and returns its end.
func (w *fakeSource) flow(n int64) wal.LSN {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.end += wal.LSN(n)
	close(w.changed)
	w.changed = make(chan struct{})
	return w.end
}

func (w *fakeSource) now() (end wal.LSN, changed <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.end, w.changed
}

func (w *fakeSource) accept() {
	for {
		conn, err := w.listener.Accept()
		if err != nil {
			return
		}
		w.mu.Lock()
		w.conns = append(w.conns, conn)
		w.mu.Unlock()
		w.running.Go(func() {
			defer conn.Close()
			if s, err := w.server.Accept(context.Background(), conn); err == nil {
				w.serve(s)
			}
		})
	}
}

// serve answers the commands of a relay.
func (w *fakeSource) serve(s *replication.Session) {
	for {
		command, err := s.ReadCommand()
		if err != nil {
			return
		}
		end, _ := w.now()
		switch c := command.(type) {
		case replication.IdentifySystem:
			err = s.Result("IDENTIFY_SYSTEM", []replication.Column{{Name: "systemid"}, {Name: "timeline"}, {Name: "xlogpos"}, {Name: "dbname"}},
				[][]byte{[]byte("7000000000000000001"), []byte("1"), []byte(end.String()), nil})
		case replication.Show:
			err = s.Result("SHOW", []replication.Column{{Name: c.Name}}, [][]byte{[]byte("16MB")})
		case replication.StartReplication:
			w.pour(s, c.At)
			return
		default:
			err = s.Fail(&replication.Error{Code: "0A000", Message: fmt.Sprintf("the fake source supports only replication of WAL, not %T", c)})
		}
		if err != nil {
			return
		}
	}
}

// pour sends the WAL from a position on, until the connection ends.
func (w *fakeSource) pour(s *replication.Session, at wal.LSN) {
	if s.StartCopy() != nil {
		return
	}
	gone := make(chan struct{})
	w.running.Go(func() {
		defer close(gone)
		for {
			payload, err := s.ReadCopy()
			if err != nil {
				return
			}
			if status, err := replication.ParseStatus(payload); err == nil && status.Reply {
				end, _ := w.now()
				s.Write(replication.AppendKeepalive(nil, end, time.Now(), false))
			}
		}
	})
	for {
		end, changed := w.now()
		for at < end {
			size := int(min(fakeMessageSize-at%8192, end-at))
			if err := s.Write(replication.AppendDataHeader(nil, at, end, time.Now(), size), fakeWALAt(at, size)); err != nil {
				return
			}
			at += wal.LSN(size)
		}
		select {
		case <-changed:
		case <-gone:
			return
		}
	}
}

// fakeWALAt returns the WAL at a position.
func fakeWALAt(at wal.LSN, size int) []byte { return fakeWAL()[at%fakePeriod:][:size] }

// checkFakeWAL returns an error if p is not the source's WAL at this position.
func checkFakeWAL(at wal.LSN, p []byte) error {
	if !bytes.Equal(p, fakeWALAt(at, len(p))) {
		return fmt.Errorf("%d bytes of WAL at %s differ from those of the source", len(p), at)
	}
	return nil
}
