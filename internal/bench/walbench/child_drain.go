package walbench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// drainRole runs clients that behave like walreceivers, but discard the WAL.
type drainRole struct {
	clients []*drainClient
	running sync.WaitGroup
}

// drainRequest is a request to the clients. Exactly one field is set.
type drainRequest struct {
	Open     *drainOpen
	Start    bool    // start streaming
	Await    wal.LSN // wait until every client has this position
	Arrivals bool    // return the arrivals since the last request
	Close    bool    // disconnect
}

// drainOpen configures the clients.
type drainOpen struct {
	Source string
	Count  int
	From   wal.LSN // 0 for the server's current position
	Every  int     // bytes between two status updates; 0 for an update after each message
	Note   bool    // record when each message arrives
}

// arrival is the time at which WAL up to At arrived.
type arrival struct {
	At   wal.LSN
	When int64 // Unix time in nanoseconds
}

// drainClient is a client that discards the WAL that it receives.
type drainClient struct {
	*replication.Client
	open drainOpen
	id   replication.Identity
	buf  []byte
	at   atomic.Uint64

	mu       sync.Mutex
	arrivals []arrival // guarded by mu
	err      error     // guarded by mu; why the client has stopped reading
}

// answer implements role.
func (d *drainRole) answer(ctx context.Context, request json.RawMessage) (any, error) {
	var want drainRequest
	if err := json.Unmarshal(request, &want); err != nil {
		return nil, err
	}
	switch {
	case want.Open != nil:
		return nil, d.open(ctx, *want.Open)
	case want.Start:
		d.start(ctx)
		return nil, nil
	case want.Await != 0:
		return nil, d.await(ctx, want.Await)
	case want.Arrivals:
		return d.clients[0].took(), nil
	default:
		return nil, d.close()
	}
}

// open connects the clients, several at the same time.
func (d *drainRole) open(ctx context.Context, o drainOpen) error {
	cfg, err := pgconn.ParseConfig(o.Source)
	if err != nil {
		return err
	}
	const largest, total = 128 << 10, 16 << 20
	d.clients = make([]*drainClient, o.Count)
	errs := make([]error, o.Count)
	slots := make(chan struct{}, 16)
	var connecting sync.WaitGroup
	for i := range d.clients {
		connecting.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			c := &drainClient{open: o, buf: make([]byte, min(largest, max(total/o.Count, 4<<10)))}
			c.Client, errs[i] = replication.Connect(ctx, cfg)
			if errs[i] != nil {
				return
			}
			d.clients[i] = c
			c.id, errs[i] = c.Identify(ctx)
		})
	}
	connecting.Wait()
	return errors.Join(errs...)
}

// start starts streaming with all clients.
func (d *drainRole) start(ctx context.Context) {
	for _, c := range d.clients {
		d.running.Go(func() { c.end(c.run(ctx)) })
	}
}

// run receives WAL until the connection ends.
func (c *drainClient) run(ctx context.Context) error {
	from := c.open.From
	if from == 0 {
		from = c.id.Flush
	}
	if _, _, err := c.Start(ctx, "", from, c.id.Timeline, ""); err != nil {
		return err
	}
	c.at.Store(uint64(from))
	told := from
	for {
		e, err := c.Next()
		if err != nil {
			return err
		}
		switch e.Kind {
		case replication.KindData:
			if err := c.discard(e.Size); err != nil {
				return err
			}
			at := e.Start + wal.LSN(e.Size) //nolint:gosec // positive
			c.note(at)
			c.at.Store(uint64(at))
			if at < told+wal.LSN(c.open.Every) { //nolint:gosec // positive
				continue
			}
			told = at
		case replication.KindKeepalive:
			if !e.Reply {
				continue
			}
		default:
			return fmt.Errorf("the stream ended: %+v", e)
		}
		at := wal.LSN(c.at.Load())
		if err := c.SendStatus(replication.Status{Write: at, Flush: at, Apply: at, SentAt: time.Now()}); err != nil {
			return err
		}
	}
}

func (c *drainClient) discard(size int) error {
	for size > 0 {
		n, err := c.Read(c.buf[:min(size, len(c.buf))])
		if err != nil {
			return err
		}
		size -= n
	}
	return nil
}

func (c *drainClient) note(at wal.LSN) {
	if !c.open.Note {
		return
	}
	now := time.Now().UnixNano()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.arrivals = append(c.arrivals, arrival{at, now})
}

func (c *drainClient) took() []arrival {
	c.mu.Lock()
	defer c.mu.Unlock()
	of := c.arrivals
	c.arrivals = nil
	return of
}

func (c *drainClient) end(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
}

func (c *drainClient) failed() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// await waits until every client has WAL up to a position.
func (d *drainRole) await(ctx context.Context, at wal.LSN) error {
	slow := d.clients
	return wait.Until(ctx, pollInterval, func() (bool, error) {
		for len(slow) > 0 && slow[0].at.Load() >= uint64(at) {
			slow = slow[1:]
		}
		if len(slow) == 0 {
			return true, nil
		}
		return false, slow[0].failed()
	})
}

// close implements role.
func (d *drainRole) close() error {
	for _, c := range d.clients {
		if c != nil {
			c.Close() //nolint:errcheck // an error has no consequence
		}
	}
	d.running.Wait()
	d.clients = nil
	return nil
}

// A drain is a child process with clients.
type drain struct{ *child }

// startDrain starts the process and connects the clients, which do not stream yet.
func startDrain(ctx context.Context, o drainOpen) (*drain, error) {
	c, err := startChild("clients", "drain")
	if err != nil {
		return nil, err
	}
	d := &drain{c}
	if err := d.ask(ctx, drainRequest{Open: &o}, nil); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// start starts streaming with all clients.
func (d *drain) start(ctx context.Context) error { return d.ask(ctx, drainRequest{Start: true}, nil) }

// await waits until all clients have WAL up to a position.
func (d *drain) await(ctx context.Context, at wal.LSN) error {
	return d.ask(ctx, drainRequest{Await: at}, nil)
}

// arrivals returns the arrivals at the first client since the last call.
func (d *drain) arrivals(ctx context.Context) ([]arrival, error) {
	var of []arrival
	err := d.ask(ctx, drainRequest{Arrivals: true}, &of)
	return of, err
}
