package client

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// The pause of Watch between attempts doubles from firstPause to maxPause.
const (
	firstPause = 50 * time.Millisecond
	maxPause   = 2 * time.Second
)

// maxMissedHeartbeats is the number of missing heartbeats after which a stream is closed.
const maxMissedHeartbeats = 3

// Watch yields the newest bulletin whenever it changes, and at each heartbeat, until ctx ends or
// the caller breaks the loop. If a stream fails, Watch yields the error and continues with the next
// companion. It skips bulletins that are older than one it has already yielded. The last pair
// contains the error that ended the iteration, such as the cause of ctx.
func (c *Client) Watch(ctx context.Context) iter.Seq2[*topology.Bulletin, error] {
	return func(yield func(*topology.Bulletin, error) bool) {
		w := watcher{client: c, yield: yield}
		for failures := 0; w.listen(ctx); failures++ {
			if w.received {
				failures = 0
			}
			wait.For(ctx, wait.Backoff{First: firstPause, Longest: maxPause}.After(failures))
		}
	}
}

// A watcher is one iteration of Watch.
type watcher struct {
	client   *Client
	yield    func(*topology.Bulletin, error) bool
	term     uint64 // term of the newest bulletin; seq is its number
	seq      uint64
	received bool // true if the last stream has delivered a bulletin
}

// listen yields the bulletins of one companion until its stream fails, and reports
// whether to continue with the next companion.
func (w *watcher) listen(ctx context.Context) bool {
	c := w.client
	n := int(c.current.Load()) % len(c.bases)
	w.received = false
	goOn, err := w.stream(ctx, c.bases[n])
	if !goOn {
		return false
	}
	if ctx.Err() != nil {
		w.yield(nil, context.Cause(ctx))
		return false
	}
	c.current.CompareAndSwap(int64(n), int64((n+1)%len(c.bases)))
	return w.yield(nil, err) && tryNext(err)
}

// stream yields the bulletins of the companion at base. It returns false if the caller has ended
// the loop. Otherwise it returns true, and the reason why the stream has ended.
func (w *watcher) stream(ctx context.Context, base *url.URL) (bool, error) {
	silence := max(maxMissedHeartbeats*w.client.options.Heartbeat, w.client.options.Timeout)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(silence, func() { cancel(fmt.Errorf("no bulletin for %v", silence)) })
	defer watchdog.Stop()

	query := url.Values{"heartbeat": {w.client.options.Heartbeat.String()}}
	if often := w.client.options.Positions; often > 0 {
		query.Set("positions", often.String())
	}
	req, err := w.client.request(ctx, base, call{method: http.MethodGet, path: "/v1/watch", query: query}, nil)
	if err != nil {
		return true, err
	}
	resp, err := w.client.http.Do(req)
	if err != nil {
		return true, connectionError(ctx, base, err, false)
	}
	defer resp.Body.Close() //nolint:errcheck // the stream is abandoned
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswer)) // an incomplete text is used like an empty one
		_, err := parseError(base, resp, text)
		return true, err
	}
	for lines := json.NewDecoder(resp.Body); ; {
		b := new(topology.Bulletin)
		if err := lines.Decode(b); err != nil {
			return true, connectionError(ctx, base, err, false)
		}
		watchdog.Reset(silence)
		w.received = true
		if b.Term < w.term || (b.Term == w.term && b.Seq < w.seq) {
			continue
		}
		w.term, w.seq = b.Term, b.Seq
		if !w.yield(b, nil) {
			return false, nil
		}
	}
}
