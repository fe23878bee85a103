package standalone

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/wal/relay"
)

// A Config has the settings of a tracker.
type Config struct {
	Source []*pgconn.Config // the servers of one cluster
	Token  string           // "" if drivers need none; a verified client certificate replaces it
	Log    *slog.Logger

	// Renew returns Source with the present content of the password file. It may be nil.
	Renew func() ([]*pgconn.Config, error)
	// Metrics returns the handler of /metrics. It may be nil.
	Metrics func(status func() Status) http.Handler
}

// A Status describes a tracker at one moment.
type Status struct {
	HasSource bool   // whether WAL arrives, or the source is a primary that has nothing to send
	Ready     bool   // whether drivers get the tables of commits; the decoding rests while none listens
	Listeners int    // drivers
	Refused   uint64 // requests without the right token
}

// ApplicationName is that of the tracker at its source.
const ApplicationName = "helios_tracker"

const bufferSize = 64 << 20

// A server answers the requests to one tracker.
type server struct {
	cfg     Config
	relay   *relay.Relay
	service *tracker.Service
	flow    *flowWatch
	refused atomic.Uint64
}

// Run serves drivers on l until ctx ends or a part fails. It closes l.
func Run(ctx context.Context, cfg Config, l net.Listener) error {
	defer l.Close() //nolint:errcheck // the server may have closed it
	own := relay.DefaultConfig()
	own.Name, own.Source, own.BufferSize, own.Acknowledge, own.Log = ApplicationName, cfg.Source, bufferSize, relay.Policy{}, cfg.Log
	r, err := relay.New(own)
	if err != nil {
		return err
	}
	s := &server{cfg: cfg, relay: r, service: tracker.NewService(r.FollowWAL, cfg.Log), flow: &flowWatch{cfg: cfg, relay: r}}
	web := &http.Server{Handler: s.routes(), ReadHeaderTimeout: 5 * time.Second, IdleTimeout: time.Minute, ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug)}
	ctx, stop := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	running.Go(func() { stop(r.Run(ctx)) })
	running.Go(func() { stop(s.service.Run(ctx)) })
	running.Go(func() { stop(web.Serve(l)) })
	running.Go(func() { watchLogins(ctx, cfg, r) })
	running.Go(func() { s.flow.run(ctx) })
	<-ctx.Done()
	web.Close() //nolint:errcheck // the service ends the other streams
	running.Wait()
	return context.Cause(ctx)
}

func (s *server) routes() http.Handler {
	routes := http.NewServeMux()
	routes.HandleFunc("GET /health", s.health)
	routes.Handle("GET "+tracker.Path, s.withToken(http.HandlerFunc(s.tables)))
	if s.cfg.Metrics != nil {
		routes.Handle("GET /metrics", s.withToken(s.cfg.Metrics(s.status)))
	}
	return routes
}

func (s *server) status() Status {
	listeners, ready := s.service.Activity()
	return Status{HasSource: s.relay.Status().Connected && !s.flow.dry.Load(), Ready: ready, Listeners: listeners, Refused: s.refused.Load()}
}

const noSource = "the tracker gets no WAL: see its log"

// health needs no token, so it names no server.
func (s *server) health(w http.ResponseWriter, _ *http.Request) {
	if !s.status().HasSource {
		http.Error(w, noSource, http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

func (s *server) tables(w http.ResponseWriter, r *http.Request) {
	switch err := s.service.StreamFor(r.Context(), w, r.Header); {
	case err == nil:
	case s.status().HasSource:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Header().Set(tracker.NoSourceHeader, "true")
		http.Error(w, noSource, http.StatusServiceUnavailable)
	}
}

func (s *server) withToken(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.cfg.permits(r) {
			s.refused.Add(1)
			http.Error(w, "the tracker needs a token", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (c Config) permits(r *http.Request) bool {
	if c.Token == "" || (r.TLS != nil && len(r.TLS.VerifiedChains) > 0) {
		return true
	}
	got, want := sha256.Sum256([]byte(r.Header.Get("Authorization"))), sha256.Sum256([]byte("Bearer "+c.Token))
	return subtle.ConstantTimeCompare(got[:], want[:]) == 1
}
