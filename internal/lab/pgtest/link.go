package pgtest

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// These are the sizes of a link's queue in each direction. The sender is blocked when 256 chunks of
// up to 32 KiB are waiting.
const (
	chunkSize  = 32 << 10
	chunkQueue = 256
)

// link is the connection of one client through a proxy.
type link struct {
	proxy  *Proxy
	client *net.TCPConn
	closed chan struct{} // closed by the method close

	mu     sync.Mutex
	server *net.TCPConn // guarded by mu; nil before the server was dialled
	ended  bool         // guarded by mu; the method close was called
}

// chunk is the result of one Read: data, an error, or both.
type chunk struct {
	data []byte
	err  error
	at   time.Time
}

func newLink(p *Proxy, client *net.TCPConn) *link {
	return &link{proxy: p, client: client, closed: make(chan struct{})}
}

// close closes both connections at once. It may be called repeatedly and concurrently.
func (l *link) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return
	}
	l.ended = true
	close(l.closed)
	l.client.Close() //nolint:errcheck // the connection may already be broken
	if l.server != nil {
		l.server.Close() //nolint:errcheck // the connection may already be broken
	}
}

// abort is like close, but resets both connections.
func (l *link) abort() {
	l.mu.Lock()
	server := l.server
	l.mu.Unlock()
	if server != nil {
		server.SetLinger(0) //nolint:errcheck // the connection may already be broken
	}
	l.reset(l.client)
}

// run forwards in both directions and returns when both have ended.
func (l *link) run() {
	server, ok := l.connect()
	if !ok {
		l.reset(l.client)
		return
	}
	var both sync.WaitGroup
	both.Go(func() { l.forward(server, l.client, false) })
	both.Go(func() { l.forward(l.client, server, true) })
	both.Wait()
}

// connect dials the server. During a black hole it waits. It returns false if the link is closed or
// the server cannot be reached.
func (l *link) connect() (*net.TCPConn, bool) {
	if !l.pass() {
		return nil, false
	}
	conn, err := l.proxy.dial()
	if err != nil {
		return nil, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		conn.Close() //nolint:errcheck // the connection was never used
		return nil, false
	}
	l.server = conn.(*net.TCPConn)
	return l.server, true
}

// forward copies bytes from src to dst. It reads while earlier bytes wait for their delay, so a
// delay does not reduce the throughput.
func (l *link) forward(dst, src *net.TCPConn, reply bool) {
	queue := make(chan chunk, chunkQueue)
	var reading sync.WaitGroup
	reading.Go(func() { l.read(queue, src) })
	for c := range queue {
		if !l.deliver(dst, c, reply) {
			l.close()
		}
	}
	reading.Wait()
}

// paced returns the earliest time at which the rate limit permits sending the chunk c, or zero
// without a limit. The parameter free is the result for the previous chunk.
func (p *Proxy) paced(free time.Time, c chunk) time.Time {
	f, _ := p.now()
	if f.rate <= 0 {
		return time.Time{}
	}
	return later(free, c.at.Add(-paceSlack)).Add(time.Duration(float64(len(c.data)) / f.rate * float64(time.Second)))
}

// paceSlack is how late a chunk may be sent without reducing the rate. It compensates for late
// wake-ups on a busy machine.
const paceSlack = 20 * time.Millisecond

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// read puts chunks into the queue until src ends. The last chunk has the error. With a rate limit it reads
// only a little ahead, so that the sender has to wait as it does on a real link.
func (l *link) read(queue chan<- chunk, src *net.TCPConn) {
	defer close(queue)
	buf := make([]byte, chunkSize)
	var free time.Time // when the rate limit permits sending the latest chunk; zero if there is no limit
	for {
		n, err := src.Read(buf)
		c := chunk{data: bytes.Clone(buf[:n]), err: err, at: time.Now()}
		unlimited := free.IsZero()
		if free = l.proxy.paced(free, c); unlimited && !free.IsZero() {
			src.SetReadBuffer(4 * chunkSize) //nolint:errcheck // the next Read fails instead
		}
		c.at = later(c.at, free)
		select {
		case queue <- c:
		case <-l.closed:
			return
		}
		if err != nil || (!free.IsZero() && !l.await(free.Add(-paceSlack))) {
			return
		}
	}
}

// deliver writes a chunk after its delay. It returns false if the link must be closed.
func (l *link) deliver(dst *net.TCPConn, c chunk, reply bool) bool {
	if !l.await(c.at) || !l.pass() {
		return false
	}
	if !l.write(dst, c.data, reply) {
		return false
	}
	switch {
	case c.err == nil:
		return true
	case errors.Is(c.err, io.EOF):
		return dst.CloseWrite() == nil // the other direction may continue
	case errors.Is(c.err, syscall.ECONNRESET):
		l.reset(dst)
	}
	return false
}

// write writes the part of data that the current faults allow.
func (l *link) write(dst *net.TCPConn, data []byte, reply bool) bool {
	if len(data) == 0 {
		return true
	}
	f, _ := l.proxy.now()
	if reply && f.dropReply {
		return true
	}
	counter := &l.proxy.toServer
	if reply {
		counter = &l.proxy.toClient
	}
	data, cut := f.spend(l.proxy, data, reply)
	n, err := dst.Write(data)
	counter.Add(int64(n))
	return err == nil && !cut
}

// budget returns the field with the number of bytes that may still be sent in one direction.
func (f *faults) budget(reply bool) **atomic.Int64 {
	if reply {
		return &f.toClient
	}
	return &f.toServer
}

// spend returns the part of data that CutAfter or CutRequestAfter still allows, and whether this
// connection must be cut.
func (f *faults) spend(p *Proxy, data []byte, reply bool) (rest []byte, cut bool) {
	budget := *f.budget(reply)
	if budget == nil {
		return data, false
	}
	left := budget.Add(-int64(len(data)))
	if left >= 0 {
		return data, false
	}
	p.change(func(now *faults) { //nolint:errcheck // change fails only if it starts or stops listening, and this edit does neither
		if b := now.budget(reply); *b == budget {
			*b = nil
		}
	})
	keep := left + int64(len(data))
	if keep < 0 {
		return data, false // the cut has already happened on another connection
	}
	return data[:keep], true
}

// await waits until bytes that arrived at the given time may be delivered. It returns false if the
// link is closed first.
func (l *link) await(read time.Time) bool {
	for {
		f, changed := l.proxy.now()
		wait := time.Until(read.Add(f.delay))
		if wait <= 0 {
			return true
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-changed:
		case <-l.closed:
			timer.Stop()
			return false
		}
		timer.Stop()
	}
}

// pass() waits until there is no black hole. It returns false if the link is closed first.
func (l *link) pass() bool {
	for {
		f, changed := l.proxy.now()
		if !f.blackHole {
			return true
		}
		select {
		case <-changed:
		case <-l.closed:
			return false
		}
	}
}

// reset closes the link so that conn's peer receives a reset and not a normal end.
func (l *link) reset(conn *net.TCPConn) {
	conn.SetLinger(0) //nolint:errcheck // the connection may already be broken
	l.close()
}
