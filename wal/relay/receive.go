package relay

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// A receiver reads one stream of WAL from the source into the buffer.
type receiver struct {
	r      *Relay
	c      *candidate
	frames frameReader
	reply  chan struct{} // capacity 1; an element means that the source has asked for a status update
	// heard is the time of the source's last message, in Unix nanoseconds.
	heard atomic.Int64
	asked int         // number of status requests since the last WAL
	first time.Time   // time of the first of these requests
	leave atomic.Bool // the source is shutting down
}

// receive reads WAL until the timeline ends, and returns the next timeline.
func (r *Relay) receive(ctx context.Context, c *candidate) (wal.Position, error) {
	in := &receiver{r: r, c: c, frames: frameReader{zstd: r.cfg.Zstd}, reply: make(chan struct{}, 1)}
	in.heard.Store(time.Now().UnixNano())
	telling, stop := context.WithCancel(ctx)
	defer stop()
	r.replicator.report(c.isRelay())
	var answering sync.WaitGroup
	defer answering.Wait()
	defer stop()
	answering.Go(func() { in.answer(telling) })
	next, err := in.run(ctx)
	if in.leave.Load() && err != nil {
		return next, fmt.Errorf("relay: the source shuts down while WAL is unconfirmed: %w", err)
	}
	return next, err
}

// run handles the messages of the source.
func (in *receiver) run(ctx context.Context) (wal.Position, error) {
	client, pace := in.c.client, pacer{r: in.r}
	alive := func() { in.heard.Store(time.Now().UnixNano()) } // a source that is not read is not silent
	for {
		pace.wait(ctx, alive)
		e, err := client.Next()
		if err != nil {
			return wal.Position{}, err
		}
		now := time.Now()
		in.heard.Store(now.UnixNano())
		switch e.Kind {
		case replication.KindData:
			err = in.take(e.Start, e.Size, client, now)
		case kindFrame:
			err = in.takeFrame(e.Size, now)
		case replication.KindKeepalive:
			if e.Reply {
				in.question(now)
			}
		case replication.KindEnd:
			return e.Next, nil
		}
		if err != nil {
			return wal.Position{}, err
		}
	}
}

// take reads the next size bytes of WAL from the source into the buffer.
func (in *receiver) take(at wal.LSN, size int, from io.Reader, now time.Time) error {
	if size == 0 {
		return nil
	}
	err := in.r.buffer.AppendFrom(at, size, func(p []byte) error {
		_, err := io.ReadFull(from, p)
		in.heard.Store(time.Now().UnixNano()) // on a slow link one message may take long, so each part of it counts
		return err
	})
	if err == nil {
		in.arrived(at+wal.LSN(size), now) //nolint:gosec // positive
	}
	return err
}

// arrived records that WAL up to the given position has arrived. A source that sends WAL is not
// waiting to shut down.
func (in *receiver) arrived(at wal.LSN, now time.Time) {
	in.asked = 0
	in.leave.Store(false)
	in.r.replicator.arrived(at, now)
}

func (in *receiver) takeFrame(size int, now time.Time) error {
	f, err := in.frames.begin(in.c.client, size)
	if err != nil {
		return err
	}
	if t := in.r.branch.Load().timeline(); f.timeline != t {
		return fmt.Errorf("relay: received a frame of timeline %s in the stream of timeline %s", f.timeline, t)
	}
	if err := in.frames.appendTo(in.r.buffer, in.c.client, f); err != nil {
		return err
	}
	in.arrived(f.start+wal.LSN(f.length), now) //nolint:gosec // at most maxFrame
	return nil
}

// shutdownQuestions is the number of status requests that show that the source waits to shut down.
// They must arrive within a second, without WAL between them. A walsender that waits to shut down
// asks again as soon as it gets a reply (WalSndDone). Otherwise it asks at most once in half of
// wal_sender_timeout.
const shutdownQuestions = 3

// question handles a status request of the source.
func (in *receiver) question(now time.Time) {
	if in.asked == 0 || now.Sub(in.first) > time.Second {
		in.asked, in.first = 0, now
	}
	in.asked++
	if in.asked >= shutdownQuestions {
		in.leave.Store(true)
	}
	select {
	case in.reply <- struct{}{}:
	default:
	}
}

// lastRead is how long the relay continues to read after it could not send a status update. That
// is enough to read what arrived before the connection broke.
const lastRead = time.Second

// answer sends status updates to the source: when a position changes, when the source asks,
// and every second.
func (in *receiver) answer(ctx context.Context) {
	every := min(time.Second, in.r.cfg.SourceTimeout/3)
	tick := time.NewTimer(wait.Next(every))
	defer tick.Stop()
	var last reported
	for {
		asked, quiet := false, false
		select {
		case <-ctx.Done():
			return
		case <-in.r.replicator.kick:
			quiet = !in.r.replicator.released.Swap(false)
		case <-in.reply:
			asked = true
		case <-tick.C:
			tick.Reset(wait.Next(every))
			if in.silentFor() > in.r.cfg.SourceTimeout {
				in.r.log.WarnContext(ctx, "the source does not answer", "from", addr(in.c.cfg), "for", in.silentFor().Round(time.Millisecond))
				in.c.client.Close() //nolint:errcheck // ends the read
				return
			}
		}
		if in.leave.Load() && !in.awaitConfirmation(ctx) {
			return
		}
		if err := in.sendStatus(&last, asked, quiet); err != nil {
			// Read the WAL that arrived before the connection broke.
			in.c.client.SetReadDeadline(time.Now().Add(lastRead)) //nolint:errcheck // closed already
			return
		}
	}
}

func (in *receiver) silentFor() time.Duration {
	return time.Duration(time.Now().UnixNano() - in.heard.Load())
}

// reported has the values that were last sent to the source.
type reported struct {
	anything  bool
	confirmed Confirmation
	feedback  replication.Feedback
	positions []byte
}

// confirmed returns the positions that may be reported to the source.
func (in *receiver) confirmed() Confirmation {
	r := in.r
	c := r.replicator.Confirmed()
	if r.cfg.Gate == nil {
		return c
	}
	at := r.replicator.Position()
	return r.cfg.Gate(Question{Source: addr(in.c.cfg), Timeline: at.Timeline, Head: at.LSN, Confirmed: c})
}

// sendStatus sends a status update. It also sends hot standby feedback and the positions of other
// standbys if they have changed. If quiet is true and nothing has changed, it sends nothing.
func (in *receiver) sendStatus(old *reported, asked, quiet bool) error {
	r, client := in.r, in.c.client
	c, f := in.confirmed(), r.replicator.Feedback()
	unchanged := old.anything && c == old.confirmed && f == old.feedback
	if quiet && unchanged && !in.c.isRelay() {
		return nil
	}
	old.anything, old.confirmed = true, c
	if in.c.isRelay() {
		now := encodePositions(r.replicator.positions())
		if !slices.Equal(now, old.positions) {
			if err := client.SendCopy(kindPositions, now); err != nil {
				return err
			}
			old.positions = now
		}
	}
	// An idle primary may send nothing for half of wal_sender_timeout, so request a reply.
	ping := !asked && in.silentFor() > in.r.cfg.SourceTimeout/4
	status := replication.Status{Write: c.Write, Flush: c.Flush, Apply: c.Apply, SentAt: time.Now(), Reply: ping}
	if err := client.SendStatus(status); err != nil {
		return err
	}
	if f != old.feedback {
		old.feedback = f
		f.SentAt = status.SentAt
		return client.SendFeedback(f)
	}
	return nil
}

// awaitConfirmation lets a source that shuts down wait for confirmations, at most for
// ShutdownGrace. It returns false if the relay has disconnected. It does not answer the
// status requests meanwhile, because every reply triggers another one.
func (in *receiver) awaitConfirmation(ctx context.Context) bool {
	r := in.r
	head := r.buffer.Head()
	done := func() bool {
		c := in.confirmed()
		// If no flush position was reported, the written one counts (WalSndDone).
		return c.Flush == head || (c.Flush == 0 && c.Write == head)
	}
	if done() {
		return true
	}
	grace := r.cfg.ShutdownGrace
	if r.cfg.Acknowledge.Mode == ConfirmNothing && r.cfg.Gate == nil {
		grace = 0 // the policy confirms nothing, so do not wait
	}
	wait := time.NewTimer(grace)
	defer wait.Stop()
	for !done() && in.leave.Load() {
		select {
		case <-ctx.Done():
			return false
		case <-r.replicator.kick:
			continue
		case <-wait.C:
		}
		if !in.leave.Load() {
			break
		}
		level := slog.LevelWarn
		if grace == 0 {
			level = slog.LevelInfo // with this policy, missing confirmations are normal
		}
		r.log.Log(ctx, level, "the source shuts down: disconnecting while WAL is unconfirmed", "from", addr(in.c.cfg), "unconfirmed", head)
		in.c.client.Close() //nolint:errcheck // ends the read
		return false
	}
	return true
}

// report sets whether the source gets the position of every subscriber. Only a relay understands
// these positions. report triggers a status update, because a new source does not know any position
// yet.
func (r *Replicator) report(all bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reportAll = all
	r.kickSource()
}
