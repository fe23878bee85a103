package pgtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/lab/ports"
)

// Proxy forwards connections of clients to one server, and can cause network faults. It works on
// TCP and does not know PostgreSQL's protocol. It is safe for concurrent use.
//
// A fault affects existing and new connections until [Proxy.Heal].
type Proxy struct {
	target string
	port   int

	running sync.WaitGroup // the accept loop and both directions of every link
	stop    context.CancelFunc

	mu       sync.Mutex
	faults   faults             // guarded by mu
	changed  chan struct{}      // guarded by mu; closed when faults is changed
	listener net.Listener       // guarded by mu; nil while connections are refused
	links    map[*link]struct{} // guarded by mu
	down     bool               // guarded by mu; the server is known to be down
	dial     func() (net.Conn, error)

	accepted atomic.Int64
	toServer atomic.Int64
	toClient atomic.Int64
}

// faults are the current faults. Links work with a copy.
type faults struct {
	delay     time.Duration // in each direction
	rate      float64       // bytes per second, in each direction of each connection; 0 for no limit
	dropReply bool          // bytes from the server are dropped
	blackHole bool          // bytes are held back in both directions
	refuse    bool          // the proxy does not listen

	// These are the numbers of bytes that may still be sent in each direction before a cut. All
	// links share them. They are nil if no cut is planned.
	toServer, toClient *atomic.Int64
}

// ProxyStats are counters since the start of the proxy.
type ProxyStats struct {
	Accepted int64 // connections accepted
	Open     int   // current connections
	ToServer int64 // bytes delivered to the server
	ToClient int64 // bytes delivered to clients
}

// StartProxy listens on a free port of 127.0.0.1 and forwards to target, a host:port. The caller
// must close it.
func StartProxy(target string) (*Proxy, error) {
	ctx, stop := context.WithCancel(context.Background())
	p := &Proxy{target: target, stop: stop, changed: make(chan struct{}), links: map[*link]struct{}{}}
	p.dial = func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "tcp", target) }
	port, err := ports.Take()
	if err != nil {
		stop()
		return nil, err
	}
	p.port = port
	if err := p.Heal(); err != nil {
		ports.Give(port)
		stop()
		return nil, err
	}
	return p, nil
}

// Addr returns the address for clients, as host:port.
func (p *Proxy) Addr() string { return "127.0.0.1:" + strconv.Itoa(p.port) }

// Stats returns the counters.
func (p *Proxy) Stats() ProxyStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return ProxyStats{
		Accepted: p.accepted.Load(),
		Open:     len(p.links),
		ToServer: p.toServer.Load(),
		ToClient: p.toClient.Load(),
	}
}

// Delay delays every byte by d in each direction, so a round trip takes 2d longer. Zero removes the
// delay. The throughput does not change.
func (p *Proxy) Delay(d time.Duration) { p.change(func(f *faults) { f.delay = d }) } //nolint:errcheck // change returns errors only from listening

// Rate limits each direction of each connection to this many bytes per second. Zero removes the
// limit.
func (p *Proxy) Rate(bytes float64) { p.change(func(f *faults) { f.rate = bytes }) } //nolint:errcheck // change returns errors only from listening

// DropReplies drops all data from the server. The server still executes statements, but the client
// never receives the replies. Call Cut afterwards to simulate a connection that is lost after the
// execution.
func (p *Proxy) DropReplies() { p.change(func(f *faults) { f.dropReply = true }) } //nolint:errcheck // change returns errors only from listening

// CutAfter delivers n more bytes from the server, counted over all connections. Then the proxy
// closes the connection on which the next byte arrives. With 0 the server executes the next
// statement, and the client's connection ends before the reply. The cut happens once.
func (p *Proxy) CutAfter(n int64) {
	budget := new(atomic.Int64)
	budget.Store(n)
	p.change(func(f *faults) { f.toClient = budget }) //nolint:errcheck // change returns errors only from listening
}

// CutRequestAfter is like CutAfter for the other direction: the server receives the beginning of
// the data and then the end of the connection.
func (p *Proxy) CutRequestAfter(n int64) {
	budget := new(atomic.Int64)
	budget.Store(n)
	p.change(func(f *faults) { f.toServer = budget }) //nolint:errcheck // change returns errors only from listening
}

// BlackHole holds back all bytes in both directions, and the ends of connections too. New
// connections are accepted but not answered. After Heal the bytes are delivered, as after a short
// network partition.
func (p *Proxy) BlackHole() { p.change(func(f *faults) { f.blackHole = true }) } //nolint:errcheck // change returns errors only from listening

// Refuse stops listening: new connections are refused, existing ones continue.
func (p *Proxy) Refuse() { p.change(func(f *faults) { f.refuse = true }) } //nolint:errcheck // change returns errors only from listening

// Heal ends every fault. It returns an error if another process has taken the port since Refuse.
func (p *Proxy) Heal() error { return p.change(func(f *faults) { *f = faults{} }) }

// Cut closes all existing connections at once.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.links {
		l.close()
	}
}

// Reset is like Cut, but both ends receive a reset and not a normal end.
func (p *Proxy) Reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.links {
		l.abort()
	}
}

// Close ends the proxy and its connections. When it returns, all its goroutines have ended.
func (p *Proxy) Close() error {
	p.stop()
	// The new faults have no black hole, so that no goroutine waits for its end.
	err := p.change(func(f *faults) { *f = faults{refuse: true} })
	p.Cut()
	p.running.Wait()
	ports.Give(p.port)
	return err
}

// setDown makes the proxy's port refuse connections while the server is down, like the server's own
// port.
func (p *Proxy) setDown(down bool) error {
	p.mu.Lock()
	p.down = down
	p.mu.Unlock()
	return p.change(func(*faults) {})
}

// change changes the faults and wakes up every link.
func (p *Proxy) change(edit func(*faults)) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	edit(&p.faults)
	close(p.changed)
	p.changed = make(chan struct{})
	if p.faults.refuse || p.down {
		return p.stopListeningLocked()
	}
	return p.listenLocked()
}

func (p *Proxy) stopListeningLocked() error {
	if p.listener == nil {
		return nil
	}
	err := p.listener.Close()
	p.listener = nil
	return err
}

func (p *Proxy) listenLocked() error {
	if p.listener != nil {
		return nil
	}
	l, err := net.Listen("tcp", p.Addr()) //nolint:noctx // a local bind does not wait
	if err != nil {
		return fmt.Errorf("pgtest: proxy of %s: %w", p.target, err)
	}
	p.listener = l
	p.running.Go(func() { p.accept(l) })
	return nil
}

// now() returns the current faults, and a channel that is closed when they change.
func (p *Proxy) now() (faults, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.faults, p.changed
}

// accept accepts connections from one listener until it is closed.
func (p *Proxy) accept(l net.Listener) {
	for {
		client, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue // the client has already disconnected
		}
		p.accepted.Add(1)
		p.running.Go(func() { p.serve(client.(*net.TCPConn)) })
	}
}

// serve forwards the connection of one client until both directions have ended. If the server
// cannot be reached, the client's connection is reset.
func (p *Proxy) serve(client *net.TCPConn) {
	l := newLink(p, client)
	p.mu.Lock()
	p.links[l] = struct{}{}
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		delete(p.links, l)
		p.mu.Unlock()
		l.close()
	}()
	l.run()
}
