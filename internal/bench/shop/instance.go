package shop

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// A request is one step of a user, on its way to an instance and back. An instance is a process that
// executes requests.
type request struct {
	Client       int // index of the instance's client
	Action, Step int // indexes in actions and in its steps
	Item         int64

	// The acknowledged writes. The instance returns them with the write of this step.
	User                 int
	Cart, Stock          map[int64]int64
	Address              string
	LastOrder, LastEvent int64

	// The outcome.
	Port  int // as in visit
	Stale bool
	Took  time.Duration // in the instance, so without the pipes
	Error string
}

// load copies the acknowledged writes from u.
func (q *request) load(u *user) {
	q.User, q.Cart, q.Stock = u.id, u.cart, u.stock.now()
	q.Address, q.LastOrder, q.LastEvent = u.address, u.lastOrder, u.lastEvent
}

// store copies the acknowledged writes to u.
func (q *request) store(u *user) {
	u.cart = map[int64]int64{} // gob decodes an empty map as nil
	maps.Copy(u.cart, q.Cart)
	u.address, u.lastOrder, u.lastEvent = q.Address, q.LastOrder, q.LastEvent
	if len(q.Stock) > 0 {
		u.stock.lower(q.Stock)
	}
}

// execute runs the step, and sets the outcome.
func (q *request) execute(ctx context.Context, client Client) {
	v := visit{user: &user{id: q.User, stock: new(stockLimits)}, client: client, item: q.Item}
	q.store(v.user)
	begun := time.Now()
	err := actions[q.Action].steps[q.Step](&v, ctx)
	q.Took, q.Port, q.Stale = time.Since(begun), v.port, v.stale
	if err != nil {
		q.Error = err.Error()
	}
	q.load(v.user)
}

// Serve is the work of a process that [Compare] has started. It executes the requests from in
// concurrently, until in ends.
func Serve(ctx context.Context, in io.Reader, out io.Writer, clients [2]Client) error {
	requests, replies := gob.NewDecoder(in), gob.NewEncoder(out)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var running errgroup.Group
	for {
		var q request
		if err := requests.Decode(&q); err != nil {
			if errors.Is(err, io.EOF) {
				err = nil
			}
			cancel()
			return errors.Join(err, running.Wait())
		}
		running.Go(func() error {
			q.execute(ctx, clients[q.Client])
			return replies.Encode(&q) // an Encoder is safe for concurrent use
		})
	}
}

// instance is a process that runs Serve. It is safe for concurrent use by different users.
type instance struct {
	cmd      *exec.Cmd
	in       io.Closer
	stderr   strings.Builder
	requests *gob.Encoder
	replies  [users + 1]chan *request // by user ID; closed when the output of the process ends
	reading  sync.WaitGroup
}

func startInstance(cmd *exec.Cmd) (*instance, error) {
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p := &instance{cmd: cmd, in: in, requests: gob.NewEncoder(in)}
	cmd.Stderr = &p.stderr
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	for id := range p.replies {
		p.replies[id] = make(chan *request, 1)
	}
	p.reading.Go(func() { p.read(gob.NewDecoder(out)) })
	return p, nil
}

// read passes each reply to its user, until the output ends.
func (p *instance) read(out *gob.Decoder) {
	for q := new(request); out.Decode(q) == nil; q = new(request) {
		p.replies[q.User] <- q
	}
	for _, replies := range p.replies {
		close(replies)
	}
}

// ask executes q in the process. It waits for the reply even after an interrupt, which ends the process.
func (p *instance) ask(q *request) (*request, error) {
	if err := p.requests.Encode(q); err != nil {
		return nil, err
	}
	reply := <-p.replies[q.User]
	switch {
	case reply == nil:
		return nil, errors.New("the instance has ended")
	case reply.Error != "":
		return nil, errors.New(reply.Error)
	}
	return reply, nil
}

// close ends the input of the process, and waits for its end.
func (p *instance) close() error {
	err := p.in.Close()
	p.reading.Wait()
	if err := errors.Join(err, p.cmd.Wait()); err != nil {
		return fmt.Errorf("shop: instance: %w: %s", err, strings.TrimSpace(p.stderr.String()))
	}
	return nil
}
