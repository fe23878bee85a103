package pgfake

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// A stream is one direction of a connection. It buffers any number of bytes, and delivers them
// after a fixed delay. Unlike net.Pipe it never blocks a writer, so there is no deadlock if both
// sides write.
type stream struct {
	mu       sync.Mutex
	changed  sync.Cond
	chunks   []chunk // unread, oldest first
	taken    int     // number of chunks that were read at least in part
	delay    time.Duration
	ended    bool      // the stream ends after the chunks
	endAt    time.Time // when the reader sees the end
	reset    bool      // the connection was reset, and its chunks are lost
	gone     bool      // the reader has closed its side
	held     bool      // nothing is delivered until the network heals
	deadline time.Time // of reads; zero for none
}

// A chunk is the data of one Write.
type chunk struct {
	data    []byte
	at      time.Time // when the data can be read
	started bool      // the chunk is counted in stream.taken
}

func newStream() *stream {
	s := &stream{}
	s.changed.L = &s.mu
	return s
}

// wake wakes up the reader. It needs the lock: otherwise a reader that has checked the stream, but
// does not wait yet, would miss the signal.
func (s *stream) wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changed.Broadcast()
}

// update changes the stream and wakes up its reader.
func (s *stream) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.changed.Broadcast()
}

// read waits until bytes have arrived. It returns bytes of only one chunk.
func (s *stream) read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		n, wait, err := s.readLocked(p)
		if n > 0 || err != nil || len(p) == 0 {
			return n, err
		}
		if wait > 0 {
			time.AfterFunc(wait, s.wake)
		}
		s.changed.Wait()
	}
}

// readLocked returns available bytes. If no bytes are available, wait is the time until the next
// bytes arrive, or 0 if that time is unknown.
func (s *stream) readLocked(p []byte) (n int, wait time.Duration, err error) {
	switch {
	case s.gone:
		return 0, 0, net.ErrClosed
	case !s.deadline.IsZero() && !time.Now().Before(s.deadline):
		return 0, 0, os.ErrDeadlineExceeded
	case s.held:
		return 0, 0, nil
	case s.reset:
		return 0, 0, syscall.ECONNRESET
	case len(s.chunks) == 0 && !s.ended:
		return 0, 0, nil
	}
	if wait := time.Until(s.nextLocked()); wait > 0 {
		return 0, wait, nil
	}
	if len(s.chunks) == 0 {
		return 0, 0, io.EOF
	}
	return s.takeLocked(p), 0, nil
}

// nextLocked returns the time at which the first chunk arrives. Without a chunk, it is the time at
// which the reader sees the end of the stream.
func (s *stream) nextLocked() time.Time {
	if len(s.chunks) > 0 {
		return s.chunks[0].at
	}
	return s.endAt
}

// end ends the stream. The reader sees the end after the usual delay.
func (s *stream) end() {
	s.update(func() {
		if !s.ended {
			s.ended, s.endAt = true, time.Now().Add(s.delay)
		}
	})
}

// takeLocked copies bytes from the first chunk, which must exist.
func (s *stream) takeLocked(p []byte) int {
	c := &s.chunks[0]
	if !c.started {
		c.started = true
		s.taken++
	}
	n := copy(p, c.data)
	c.data = c.data[n:]
	if len(c.data) == 0 {
		s.chunks = s.chunks[1:]
	}
	return n
}

// write sends b. If the reader has closed its side, the bytes are dropped, like in a TCP connection
// whose reset has not arrived yet.
func (s *stream) write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.reset && s.held:
		return len(b), nil // the writer does not notice the reset until the network heals
	case s.reset:
		return 0, syscall.ECONNRESET
	case s.ended:
		return 0, net.ErrClosed
	case s.gone || len(b) == 0:
		return len(b), nil
	}
	c := chunk{data: append([]byte(nil), b...)}
	if s.delay > 0 {
		c.at = time.Now().Add(s.delay)
	}
	s.chunks = append(s.chunks, c)
	s.changed.Broadcast()
	return len(b), nil
}

// setDeadline sets the deadline of reads. It also applies to a read that is already waiting.
func (s *stream) setDeadline(t time.Time) {
	s.update(func() { s.deadline = t })
	if wait := time.Until(t); !t.IsZero() && wait > 0 {
		time.AfterFunc(wait, s.wake)
	}
}

// chunksTaken returns how many calls of Write by the other side were read at least in part.
func (s *stream) chunksTaken() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.taken
}

// quiet reports whether a read would have to wait.
func (s *stream) quiet() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.held:
		return true
	case s.reset:
		return false
	case len(s.chunks) == 0 && !s.ended:
		return true
	default:
		return time.Now().Before(s.nextLocked())
	}
}
