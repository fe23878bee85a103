package watch

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// Defaults for zero fields of a [Listener].
const (
	DefaultHeartbeat = 500 * time.Millisecond
	DefaultPositions = 100 * time.Millisecond
)

// If a companion sends nothing for silentBeats heartbeats, the listener connects to the next one.
// If no companion has sent a bulletin for awayBeats heartbeats, all are reported as away.
const (
	silentBeats = 2.5
	awayBeats   = 4
)

// Pauses between rounds in which no companion sent bulletins.
const (
	firstPause = 50 * time.Millisecond
	maxPause   = 2 * time.Second
)

// Limits for the data that the listener stores. The server at a companion's address may not be a
// companion, and may send any amount of data.
const (
	maxHead = 64 << 10 // bytes of an HTTP response header
	maxLine = 4 << 20  // bytes of a bulletin: enough for some thousand nodes
)

// A Listener receives the bulletins of companions. It is connected to one companion at a time,
// and connects to the next when that one fails or sends nothing. Set its fields before Run and do
// not change them after. Status is safe for concurrent use. Run is called once.
type Listener struct {
	Companions []string      // host:port; tried in turn, beginning with a random one
	Heartbeat  time.Duration // longest time between two bulletins
	Positions  time.Duration // shortest time between two bulletins that differ only in positions

	// Connect makes a connection to a companion, including TLS, and stops when ctx ends. The
	// listener closes the connection.
	Connect func(ctx context.Context, companion string) (net.Conn, error)
	// Token returns the bearer token for the companion, or "" for none. It is called for each
	// connection. If Token is nil, the listener sends no token.
	Token func(companion string) (string, error)
	// Heard is called with each bulletin and the time of its arrival. Outdated bulletins are left
	// out. Heard may keep the bulletin. Calls of Heard and Away do not overlap.
	Heard func(b *topology.Bulletin, at time.Time)
	// Away is called when no companion has sent a bulletin for a while. There is no second call
	// until another bulletin has arrived.
	Away func()

	Log *slog.Logger // nil: nothing is logged

	telling sync.Mutex // held during Heard and Away
	mu      sync.Mutex
	status  ListenerStatus // guarded by mu
	term    uint64         // guarded by mu; term, seq and epoch of the newest bulletin
	seq     uint64         // guarded by mu
	epoch   uint64         // guarded by mu
}

// ListenerStatus describes the state of a [Listener].
type ListenerStatus struct {
	Companion string    // address of the connected companion; "" if there is none
	Name      string    // name of the companion that sent the newest bulletin
	HeardAt   time.Time // when the newest bulletin arrived; zero if none has
	Away      bool      // no companion has sent a bulletin for a while
	Bulletins uint64    // bulletins that were accepted
	Stale     uint64    // bulletins that were ignored because they were outdated
	Err       error     // why the last stream ended or could not begin; nil while one is open
}

// Status returns the current state.
func (l *Listener) Status() ListenerStatus {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.status
}

// Run receives bulletins until ctx ends, and returns the cause of that end. All its goroutines
// have ended when it returns.
func (l *Listener) Run(ctx context.Context) error {
	heard := make(chan struct{}, 1)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { l.watchSilence(ctx, heard) })
	first, useless := rand.IntN(len(l.Companions)), 0
	for i := first; ctx.Err() == nil; i++ {
		begun := time.Now()
		err := l.listen(ctx, l.Companions[i%len(l.Companions)], heard)
		if ctx.Err() != nil {
			break
		}
		l.noteEnd(ctx, l.Companions[i%len(l.Companions)], err)
		if l.Status().HeardAt.Sub(begun) >= l.heartbeat() { // the companion sent bulletins for a while
			useless = 0
			continue
		}
		if useless++; useless%len(l.Companions) == 0 {
			wait.For(ctx, pauseAfter(useless/len(l.Companions)))
		}
	}
	return context.Cause(ctx)
}

// pauseAfter returns the pause after a number of rounds without bulletins. More rounds cause a longer
// pause. The pause has a random part, so that many clients do not connect at the same moment.
func pauseAfter(rounds int) time.Duration {
	pause := wait.Backoff{First: firstPause, Longest: maxPause}.After(rounds - 1)
	return time.Duration((0.5 + rand.Float64()) * float64(pause))
}

func (l *Listener) heartbeat() time.Duration { return orDefault(l.Heartbeat, DefaultHeartbeat) }

// silence is the longest time without a bulletin before the listener tries the next companion.
func (l *Listener) silence() time.Duration {
	return time.Duration(silentBeats * float64(l.heartbeat()))
}

func (l *Listener) log() *slog.Logger {
	if l.Log == nil {
		return slog.New(slog.DiscardHandler)
	}
	return l.Log
}

// noteEnd stores why a stream ended, and logs the reason. Only the first of several failures in a
// row is logged as a warning.
func (l *Listener) noteEnd(ctx context.Context, companion string, err error) {
	l.mu.Lock()
	was := l.status
	l.status.Companion, l.status.Err = "", err
	l.mu.Unlock()
	level := slog.LevelDebug
	if was.Companion != "" || was.Err == nil {
		level = slog.LevelWarn
	}
	l.log().Log(ctx, level, "no bulletins from companion", "companion", companion, "error", err)
}

// watchSilence calls reportAway when no companion has sent a bulletin for a while. After each
// bulletin, it receives a value from the channel heard.
func (l *Listener) watchSilence(ctx context.Context, heard <-chan struct{}) {
	limit := awayBeats * l.heartbeat()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for {
		select {
		case <-heard:
			timer.Reset(limit)
		case <-timer.C:
			l.reportAway(limit)
		case <-ctx.Done():
			return
		}
	}
}

// reportAway calls Away, unless a bulletin has arrived in the meantime.
func (l *Listener) reportAway(limit time.Duration) {
	l.telling.Lock()
	defer l.telling.Unlock()
	l.mu.Lock()
	if time.Since(l.status.HeardAt) < limit || l.status.Away {
		l.mu.Unlock()
		return
	}
	l.status.Away = true
	l.mu.Unlock()
	l.log().Warn("no companion sends bulletins: using probes only")
	if l.Away != nil {
		l.Away()
	}
}

// listen reads the stream of one companion until it ends, and returns the reason.
func (l *Listener) listen(ctx context.Context, companion string, heard chan<- struct{}) error {
	limited, cancel := context.WithTimeoutCause(ctx, l.silence(), fmt.Errorf("no answer within %v", l.silence()))
	defer cancel()
	conn, err := l.Connect(limited, companion)
	if err != nil {
		return cause(limited, err)
	}
	defer conn.Close() //nolint:errcheck // nothing is left to be read
	stop := context.AfterFunc(ctx, func() {
		conn.Close() //nolint:errcheck // this ends a read or write
	})
	defer stop()
	conn.SetDeadline(time.Now().Add(l.silence())) //nolint:errcheck // the read fails instead
	lines, err := l.ask(ctx, conn, companion)
	if err != nil {
		return err
	}
	for lines.Scan() {
		ok, err := l.handle(lines.Bytes(), companion)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		select {
		case heard <- struct{}{}:
		default:
		}
		conn.SetReadDeadline(time.Now().Add(l.silence())) //nolint:errcheck // the read fails instead
	}
	return l.endReason(lines)
}

// cause returns the reason for the end of ctx. If ctx has not ended, it returns err.
func cause(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return brief(err)
}

// endReason returns the reason for the end of a stream.
func (l *Listener) endReason(s *stream) error {
	if errors.Is(s.from.err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("no new bulletin for %v", l.silence())
	}
	return s.from.reason(s.Err())
}

// ask requests the stream and returns its lines. It does not use http.Transport, which would leave
// goroutines behind for a moment.
func (l *Listener) ask(ctx context.Context, conn net.Conn, companion string) (*stream, error) {
	query := url.Values{
		"heartbeat": {l.heartbeat().String()},
		"positions": {orDefault(l.Positions, DefaultPositions).String()},
	}
	where := url.URL{Scheme: "http", Host: companion, Path: "/v1/watch", RawQuery: query.Encode()}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, where.String(), http.NoBody)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", "application/x-ndjson")
	request.Header.Set("User-Agent", "helios-driver")
	if l.Token != nil {
		token, err := l.Token(companion)
		if err != nil {
			return nil, err
		}
		if token != "" {
			request.Header.Set("Authorization", "Bearer "+token)
		}
	}
	if err := request.Write(conn); err != nil {
		return nil, err
	}
	from := &source{conn: conn}
	head := &io.LimitedReader{R: from, N: maxHead}
	answer, err := http.ReadResponse(bufio.NewReader(head), request) //nolint:bodyclose // closing it would read the whole stream
	switch {
	case err != nil && from.err == nil && head.N <= 0:
		return nil, fmt.Errorf("unexpected answer: the header is longer than %d bytes", maxHead)
	case err != nil:
		return nil, from.reason(err)
	case answer.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("answered %d %s", answer.StatusCode, http.StatusText(answer.StatusCode))
	}
	head.N = math.MaxInt64
	lines := bufio.NewScanner(answer.Body)
	lines.Buffer(make([]byte, 0, 16<<10), maxLine)
	lines.Split(wholeLines)
	return &stream{lines, from}, nil
}

// wholeLines is like bufio.ScanLines, but drops an incomplete last line.
func wholeLines(data []byte, atEOF bool) (advance int, token []byte, err error) {
	if !slices.Contains(data, '\n') {
		return 0, nil, nil
	}
	return bufio.ScanLines(data, atEOF)
}

// A stream reads the lines that a companion sends.
type stream struct {
	*bufio.Scanner
	from *source
}

// A source is a connection that keeps its read error. If reading a stream fails without such an
// error, the received data was wrong. Errors never quote the data, because it may contain what the
// driver sent, including the token.
type source struct {
	conn net.Conn
	err  error
}

func (s *source) Read(b []byte) (int, error) {
	n, err := s.conn.Read(b)
	if err != nil {
		s.err = err
	}
	return n, err
}

// reason returns why reading has ended. err is the error of the reader that reads from s.
func (s *source) reason(err error) error {
	switch {
	case errors.Is(err, bufio.ErrTooLong):
		return fmt.Errorf("unexpected answer: a line is longer than %d bytes", maxLine)
	case s.err == nil && err != nil:
		return errors.New("unexpected answer: not HTTP")
	case s.err == nil, errors.Is(s.err, io.EOF):
		return errors.New("the companion has ended the stream")
	default:
		return brief(s.err)
	}
}

// handle decodes one line and calls Heard, unless the bulletin is outdated. It reports whether the
// bulletin was accepted. A companion that gets no news itself repeats its last bulletin. Such a
// repetition is accepted only until its information is old.
func (l *Listener) handle(line []byte, companion string) (bool, error) {
	if len(line) == 0 {
		return false, nil
	}
	b, at := new(topology.Bulletin), time.Now()
	if err := json.Unmarshal(line, b); err != nil {
		return false, errors.New("unexpected answer: a line is not a bulletin")
	}
	l.telling.Lock()
	defer l.telling.Unlock()
	if !l.accept(b, companion, at) {
		return false, nil
	}
	l.Heard(b, at)
	return true, nil
}

// accept reports whether b is new enough for Heard, and updates the status.
func (l *Listener) accept(b *topology.Bulletin, companion string, at time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	older := b.Term < l.term || (b.Term == l.term && b.Seq < l.seq) || b.Epoch < l.epoch
	repeated := b.Term == l.term && b.Seq == l.seq && l.seq != 0
	if older || (repeated && youngest(b) > l.silence()) {
		l.status.Stale++
		return false
	}
	if l.status.Companion == "" || l.status.Away {
		l.log().Info("receiving bulletins from companion", "companion", companion, "name", b.Companion, "epoch", b.Epoch)
	}
	l.term, l.seq, l.epoch = b.Term, b.Seq, b.Epoch
	l.status.Companion, l.status.Name, l.status.HeardAt, l.status.Err = companion, b.Companion, at, nil
	l.status.Away = false
	l.status.Bulletins++
	return true
}

// youngest returns the age of the newest information in b, or 0 if b has no nodes.
func youngest(b *topology.Bulletin) time.Duration {
	if len(b.Nodes) == 0 {
		return 0
	}
	age := b.Nodes[0].Age
	for i := range b.Nodes {
		age = min(age, b.Nodes[i].Age)
	}
	return age
}
