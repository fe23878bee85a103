package walbench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// relayRole runs a relay. The first request configures it; every other request returns its
// status.
type relayRole struct {
	zstd    relay.Codec
	relay   *relay.Relay
	stop    context.CancelFunc
	running sync.WaitGroup
	profile func()
	failed  error // why the relay has stopped; valid after running.Wait
}

// relayRequest configures a relay.
type relayRequest struct {
	Name, Source, Listen string
	Buffer               int64
	Raw                  bool // without compression
}

// answer implements role.
func (r *relayRole) answer(ctx context.Context, request json.RawMessage) (any, error) {
	if r.relay != nil {
		return r.relay.Status(), nil
	}
	var want relayRequest
	if err := json.Unmarshal(request, &want); err != nil {
		return nil, err
	}
	return nil, r.start(ctx, want)
}

// forever is a timeout that is longer than any pause of a process that the benchmark stops.
const forever = 12 * time.Hour

func (r *relayRole) start(ctx context.Context, want relayRequest) error {
	cfg := relay.DefaultConfig()
	var err error
	cfg.Source, err = relay.ParseSource(want.Source)
	if err != nil {
		return err
	}
	cfg.Name, cfg.BufferSize, cfg.Compression, cfg.Zstd = want.Name, want.Buffer, !want.Raw, r.zstd
	cfg.SenderTimeout, cfg.SourceTimeout = forever, forever
	cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	r.relay, err = relay.New(cfg)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", want.Listen)
	if err != nil {
		return err
	}
	r.profile, err = startProfile(want.Name)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	ctx, r.stop = context.WithCancel(ctx)
	r.running.Go(func() {
		if err := r.relay.Run(ctx, listener); ctx.Err() == nil {
			r.failed = err
		}
	})
	return nil
}

// close implements role.
func (r *relayRole) close() error {
	if r.stop == nil {
		return nil
	}
	r.stop()
	r.running.Wait()
	r.profile()
	return r.failed
}

// A relayProcess is a child process with a relay.
type relayProcess struct {
	*child
	port int
}

// startRelay starts a relay and waits until it is connected to its source.
func startRelay(ctx context.Context, want relayRequest) (_ *relayProcess, err error) {
	port, err := ports.Take()
	if err != nil {
		return nil, err
	}
	c, err := startChild(want.Name, "relay")
	if err != nil {
		return nil, err
	}
	r := &relayProcess{child: c, port: port}
	want.Listen = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	if err := r.ask(ctx, want, nil); err != nil {
		return nil, errors.Join(err, r.close())
	}
	if err := r.await(ctx, func(s relay.Status) bool { return s.Connected }); err != nil {
		return nil, errors.Join(err, r.close())
	}
	return r, nil
}

// conninfo returns the connection string for the relay.
func (r *relayProcess) conninfo(name string) string {
	return fmt.Sprintf("host=127.0.0.1 port=%d user=%s application_name=%s sslmode=disable", r.port, pgctl.Superuser, name)
}

// addr returns the address of the relay.
func (r *relayProcess) addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(r.port)) }

// portOf returns the port of host:port.
func portOf(addr string) (int, error) {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(port)
}

// status returns the status of the relay.
func (r *relayProcess) status(ctx context.Context) (relay.Status, error) {
	var s relay.Status
	err := r.ask(ctx, struct{}{}, &s)
	return s, err
}

// await waits until ready returns true for the relay's status.
func (r *relayProcess) await(ctx context.Context, ready func(relay.Status) bool) error {
	return wait.Until(ctx, pollInterval, func() (bool, error) {
		s, err := r.status(ctx)
		return err == nil && ready(s), err
	})
}

// awaitHead waits until the relay has received WAL up to a position.
func (r *relayProcess) awaitHead(ctx context.Context, at wal.LSN) error {
	return r.await(ctx, func(s relay.Status) bool { return s.Head >= at })
}

// pollInterval is how often a status is queried.
const pollInterval = 2 * time.Millisecond
