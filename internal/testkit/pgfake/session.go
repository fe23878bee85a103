package pgfake

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
)

// errGone ends a session without a further message to its client.
var errGone = errors.New("pgfake: connection is gone")

// A session is one backend. It serves one connection in one goroutine. Only this goroutine uses the
// fields that have no guard.
type session struct {
	node    *Node
	conn    *Conn
	backend *pgproto3.Backend
	types   *pgtype.Map
	number  int    // number in the cluster, from 1; 0 before the startup has ended
	catalog bool   // whether it is the driver's connection for the catalog, see catalogAnswer
	secret  []byte // key that a CancelRequest must have

	prepared map[string]*prepared
	portals  map[string]*portal
	served   bool // the transaction has had its turn, see Node.Queue
	skipping bool // messages are ignored after an error, until the next Sync
	counted  int  // the client's calls of Write that are already counted as round trips
	mute     bool // the client receives nothing any more
	silent   bool // the current statement began with client_min_messages=error
	budget   int  // number of bytes that the client may still receive; negative for no limit
	tx       transaction
	settings settings
	channels map[string]bool // guarded by cluster.mu; channels on which the session listens

	cancel chan struct{} // holds one CancelRequest
	fatal  chan struct{} // closed by Terminate
	dead   chan struct{} // closed when the connection is reset

	ending, killing sync.Once // for closing fatal and dead once
}

func newSession(n *Node, conn *Conn) *session {
	s := &session{
		node: n, conn: conn, types: pgtype.NewMap(), budget: -1,
		prepared: make(map[string]*prepared), portals: make(map[string]*portal),
		channels: make(map[string]bool),
		cancel:   make(chan struct{}, 1), fatal: make(chan struct{}), dead: make(chan struct{}),
	}
	s.backend = pgproto3.NewBackend(conn, s)
	s.tx.status = 'I'
	s.settings.init(n.cluster)
	return s
}

// kill resets the connection. It is safe for concurrent use.
func (s *session) kill() {
	s.killing.Do(func() { close(s.dead) })
	s.conn.abort()
}

// terminate makes the session end with 57P01. It is safe for concurrent use.
func (s *session) terminate() {
	s.ending.Do(func() { close(s.fatal) })
	s.conn.in.setDeadline(longAgo)
}

// serve answers the client until the connection ends.
func (s *session) serve() {
	defer s.end()
	if err := s.startup(); err != nil {
		return
	}
	for {
		msg, err := s.backend.Receive()
		if err != nil || s.awaitTurn(false) != nil || s.awake() != nil {
			s.sendTermination()
			return
		}
		if err := s.handle(msg); err != nil {
			return
		}
	}
}

// end closes the connection and removes the session from its node.
func (s *session) end() {
	_ = s.conn.Close()
	s.node.cluster.mu.Lock()
	defer s.node.cluster.mu.Unlock()
	delete(s.node.sessions, s)
	if s.number > 0 && !s.catalog {
		s.node.counters.Open--
	}
}

// sendTermination sends error 57P01 to an idle client whose session was terminated.
func (s *session) sendTermination() {
	select {
	case <-s.fatal:
		s.backend.Send(errTerminated.response("FATAL"))
		_ = s.backend.Flush()
	default:
	}
}

// awake waits while the node is frozen.
func (s *session) awake() error {
	for {
		s.node.cluster.mu.Lock()
		frozen, changed := s.node.frozen, s.node.changed
		s.node.cluster.mu.Unlock()
		if !frozen {
			return nil
		}
		select {
		case <-changed:
		case <-s.dead:
			return errGone
		}
	}
}

// Write sends b, or only the part of b that the client may still receive.
func (s *session) Write(b []byte) (int, error) {
	if err := s.awake(); err != nil {
		return 0, err
	}
	switch {
	case s.mute:
		return len(b), nil
	case s.budget < 0:
		return s.conn.Write(b)
	}
	n := min(s.budget, len(b))
	s.budget -= n
	if _, err := s.conn.Write(b[:n]); err != nil || n < len(b) {
		return n, errGone
	}
	return n, nil
}

// startup handles all messages before the first ReadyForQuery. It takes no time, since DialLatency
// includes the startup.
func (s *session) startup() error {
	for {
		msg, err := s.backend.ReceiveStartupMessage()
		if err != nil {
			return err
		}
		if err := s.awake(); err != nil {
			return err
		}
		switch msg := msg.(type) {
		case *pgproto3.StartupMessage:
			if err := s.awaitTurn(true); err != nil {
				return err
			}
			return s.acceptClient(msg.Parameters)
		case *pgproto3.CancelRequest:
			s.node.cancelRequest(int(msg.ProcessID), msg.SecretKey)
			return errGone
		default: // SSLRequest and GSSENCRequest are not supported
			if _, err := s.conn.Write([]byte("N")); err != nil {
				return err
			}
		}
	}
}

// acceptClient accepts the client, or sends the error that refuses it.
func (s *session) acceptClient(options map[string]string) error {
	s.catalog = options["application_name"] == "helios catalog"
	if err := s.register(); err != nil {
		s.backend.Send(err.response("FATAL"))
		_ = s.backend.Flush()
		return errGone
	}
	for name, value := range options {
		s.settings.option(name, value)
	}
	s.backend.Send(&pgproto3.AuthenticationOk{})
	s.report()
	s.backend.Send(&pgproto3.BackendKeyData{ProcessID: uint32(s.pid()), SecretKey: s.secret})
	s.backend.Send(&pgproto3.ReadyForQuery{TxStatus: s.tx.status})
	latency := s.node.roundTrip()
	if s.catalog {
		latency = 0
	}
	s.conn.in.update(func() { s.conn.in.delay = latency / 2 })
	if err := s.backend.Flush(); err != nil {
		return err
	}
	s.conn.out.update(func() { s.conn.out.delay = latency - latency/2 })
	return nil
}

// pid returns the process ID that the client receives.
func (s *session) pid() int { return 1000 + s.number }

// register counts the new session. If the node refuses it, register returns the error for the
// client.
func (s *session) register() *Error {
	n := s.node
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	switch {
	case n.refusal != nil:
		return n.refusal
	case n.limit > 0 && n.counters.Open >= n.limit:
		return &Error{Code: "53300", Message: "sorry, too many clients already"}
	}
	n.cluster.conns++
	if !s.catalog {
		n.counters.Opened++
		n.counters.Open++
	}
	s.number = n.cluster.conns
	s.secret = binary.BigEndian.AppendUint32(nil, randomUint32())
	return nil
}

func randomUint32() uint32 {
	var b [4]byte
	_, _ = rand.Read(b[:]) // it never fails
	return binary.BigEndian.Uint32(b[:])
}

// cancelRequest cancels the running statement of a session.
func (n *Node) cancelRequest(pid int, secret []byte) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.counters.Cancels++
	for s := range n.sessions {
		if s.number > 0 && s.pid() == pid && slices.Equal(s.secret, secret) {
			select {
			case s.cancel <- struct{}{}:
			default:
			}
		}
	}
}

// report sends the parameters that have changed since the last report.
func (s *session) report() {
	for _, p := range s.parameters() {
		if s.settings.reported[p.name] != p.value {
			s.settings.reported[p.name] = p.value
			s.backend.Send(&pgproto3.ParameterStatus{Name: p.name, Value: p.value})
		}
	}
}

// ready ends the answer to a Sync or a Query.
func (s *session) ready() error {
	if s.tx.status == 'I' {
		clear(s.settings.local)
		s.served = false
	}
	s.report()
	s.backend.Send(&pgproto3.ReadyForQuery{TxStatus: s.tx.status})
	return s.backend.Flush()
}

// countRoundTrip counts a Sync or Query. If the client has sent several of them with one call of
// Write, they are one round trip.
func (s *session) countRoundTrip() {
	if s.catalog {
		return
	}
	taken := s.conn.in.chunksTaken()
	s.node.count(func(c *Counters) {
		c.Syncs++
		if taken != s.counted {
			c.RoundTrips++
		}
	})
	s.counted = taken
}
