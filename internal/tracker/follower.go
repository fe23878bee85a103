package tracker

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// A Follower listens to one tracker at a time, while reads need one. Set its exported fields before the first call of
// Positions. It is safe for concurrent use.
type Follower struct {
	Trackers []string // host:port
	Connect  func(ctx context.Context, tracker string) (net.Conn, error)
	Token    func() (string, error)      // the bearer token; "" for none
	Database func() uint32               // the OID of the database of the reads; 0 if it is not known
	Go       func(func(context.Context)) // starts a goroutine, whose context ends with the owner
	Log      *slog.Logger

	current atomic.Pointer[Positions] // nil without a stream
	failure atomic.Pointer[failure]   // why the last attempt has not helped; nil if there was a stream since
	warned  string                    // the state in the last warning, until a tracker helps; only run uses it
	running atomic.Bool
	asked   atomic.Bool // whether Positions was called since the last check
	useful  atomic.Bool // whether it has returned positions since then
}

// A failure is the end of an attempt to listen.
type failure struct {
	Status
	at time.Time
}

const (
	// silence is the longest time without a line. It is also how long a tracker is kept that helps no read.
	silence = 4 * heartbeat
	// idleFor is the time without a read after which the stream ends.
	idleFor = 30 * time.Second
	// maxLine has room for all buckets.
	maxLine = 64 * Buckets
	maxHead = 64 << 10
)

// retryPauses are the pauses after rounds in which no tracker has helped.
var retryPauses = wait.Backoff{First: 50 * time.Millisecond, Longest: 4 * time.Second}

// Positions returns what a tracker has told about a timeline of a cluster. It returns nil if there is no such tracker, or if it is
// late. f may be nil.
func (f *Follower) Positions(system uint64, timeline wal.Timeline) *Positions {
	if f == nil {
		return nil
	}
	if !f.asked.Load() {
		f.asked.Store(true)
	}
	if !f.running.Load() && !f.running.Swap(true) {
		f.Go(f.run)
	}
	c := f.current.Load()
	if c == nil {
		return nil
	}
	if !c.IsFor(system, timeline, f.Database()) {
		c.unfit.Store(c.misfit(system, timeline))
		return nil
	}
	if c.isLate() {
		c.lateReads.Add(1)
		c.Ask()
		return nil
	}
	c.reads.Add(1)
	if !f.useful.Load() {
		f.useful.Store(true)
	}
	return c
}

// Status says whether a tracker helps reads on a timeline of a cluster. It does not count as a read.
func (f *Follower) Status(system uint64, timeline wal.Timeline) Status {
	c, failed := f.current.Load(), f.failure.Load()
	switch {
	case c != nil:
		if t := c.misfit(system, timeline); t != nil {
			return t.at(c.address)
		}
		return Status{State: StateOK, Address: c.address}
	case failed != nil && time.Since(failed.at) < idleFor:
		return failed.Status
	default:
		return Status{State: StateIdle}
	}
}

// Current returns the positions of the present stream, or nil. It does not count as a read.
func (f *Follower) Current() *Positions { return f.current.Load() }

var errIdle = errors.New("no read needs it")

// run tries the trackers in turn, until ctx ends or no read has come for a while.
func (f *Follower) run(ctx context.Context) {
	defer f.running.Store(false)
	first, failures := rand.N(len(f.Trackers)), 0
	for i := first; ctx.Err() == nil; i++ {
		tracker := f.Trackers[i%len(f.Trackers)]
		helped, err := f.listen(ctx, tracker)
		if errors.Is(err, errIdle) || ctx.Err() != nil {
			return
		}
		status := troubleOf(err).at(tracker)
		f.failure.Store(&failure{status, time.Now()})
		failures++
		if helped {
			failures = 0
		}
		if failures >= 3*len(f.Trackers) && failures%len(f.Trackers) == 0 && status.State != f.warned {
			f.warned = status.State
			f.Log.WarnContext(ctx, "no tracker of tables: global reads need all commits", "tracker", tracker, "state", status.State, "error", status.Reason, "remedy", status.Remedy)
		}
		if failures > 0 && failures%len(f.Trackers) == 0 {
			f.asked.Store(false)
			if wait.For(ctx, retryPauses.After(failures/len(f.Trackers)-1)) != nil || !f.asked.Load() {
				return // the next read starts again
			}
		}
	}
}

// listen reads the stream of one tracker until it ends. helped means that reads have used it.
func (f *Follower) listen(ctx context.Context, tracker string) (helped bool, err error) {
	limited, cancel := context.WithTimeout(ctx, silence)
	defer cancel()
	conn, err := f.Connect(limited, tracker)
	if err != nil {
		return false, err
	}
	defer conn.Close()                                      //nolint:errcheck // nothing is left to be read
	defer context.AfterFunc(ctx, func() { conn.Close() })() //nolint:errcheck // this ends a read
	defer f.current.Store(nil)
	conn.SetDeadline(time.Now().Add(silence)) //nolint:errcheck // the read fails instead
	database := f.Database()
	lines, asks, err := f.request(ctx, conn, tracker, database)
	if err != nil {
		return false, err
	}
	var c *Positions
	defer func() {
		if c != nil {
			c.end()
		}
	}()
	for checkedAt, askedAt := time.Now(), time.Now(); lines.Scan(); {
		u, err := parseUpdate(lines.Bytes())
		if err != nil {
			return helped, err
		}
		if c == nil {
			c = &Positions{SystemID: u.SystemID, Timeline: u.Timeline, address: tracker, database: database, asks: asks}
			f.failure.Store(nil)
			f.Log.DebugContext(ctx, "listening to a tracker of tables", "tracker", tracker, "timeline", u.Timeline)
		}
		c.apply(u)
		f.current.Store(c)
		now := time.Now()
		conn.SetDeadline(now.Add(silence)) //nolint:errcheck // the read fails instead
		if now.Sub(checkedAt) < silence {
			continue
		}
		switch asked, useful := f.asked.Swap(false), f.useful.Swap(false); {
		case c.wasOftenLate() && len(f.Trackers) > 1:
			return false, errLate
		case useful:
			if f.warned != "" {
				f.Log.InfoContext(ctx, "a tracker of tables helps again", "tracker", tracker)
			}
			helped, f.warned = true, ""
			askedAt = now
		case asked:
			return false, cmp.Or(c.unfit.Load(), c.misfit(c.SystemID, c.Timeline), errLate)
		case now.Sub(askedAt) > idleFor:
			return helped, errIdle
		}
		checkedAt = now
	}
	return helped, cmp.Or(lines.Err(), io.EOF)
}

// parseUpdate reads a line. Its error quotes nothing, because a false tracker may repeat the token.
func parseUpdate(line []byte) (*Update, error) {
	u := new(Update)
	if json.Unmarshal(line, u) != nil || slices.ContainsFunc(u.Commits, func(c Commit) bool { return c.Bucket >= Buckets }) {
		return nil, errNoTracker
	}
	return u, nil
}

// request asks for the stream, and returns its lines. asks is nil if the tracker sends them by itself. http.Transport would leave
// goroutines behind for a moment.
func (f *Follower) request(ctx context.Context, conn net.Conn, tracker string, database uint32) (lines *bufio.Scanner, asks io.Writer, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+tracker+Path, http.NoBody)
	if err != nil {
		return nil, nil, err
	}
	token, err := f.Token()
	if err != nil {
		return nil, nil, &trouble{StateToken, "gets no token: " + err.Error(), "make that file a readable copy of its token file"}
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	request.Header.Set("Connection", "Upgrade")
	request.Header.Set("Upgrade", askingProtocol)
	request.Header.Set(databaseHeader, strconv.FormatUint(uint64(database), 10))
	if err := request.Write(conn); err != nil {
		return nil, nil, err
	}
	head := &io.LimitedReader{R: conn, N: maxHead}
	received := bufio.NewReader(head)
	switch answer, err := http.ReadResponse(received, request); { //nolint:bodyclose // closing it would read the whole stream
	case errors.As(err, new(*net.OpError)): // other errors quote the answer
		return nil, nil, err
	case err != nil:
		return nil, nil, errNoTracker
	case answer.StatusCode == http.StatusOK:
		lines = bufio.NewScanner(answer.Body)
	case answer.StatusCode == http.StatusSwitchingProtocols:
		lines, asks = bufio.NewScanner(received), conn
	default:
		return nil, nil, refusal(answer, token != "")
	}
	head.N = 1<<63 - 1
	lines.Buffer(nil, maxLine)
	return lines, asks, nil
}
