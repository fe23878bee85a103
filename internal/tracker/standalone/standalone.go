package standalone

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"log/slog"
	"net"
	"net/http"
	"sync"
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
}

// ApplicationName is that of the tracker at its source.
const ApplicationName = "helios_tracker"

const bufferSize = 64 << 20

// Run serves drivers on l until ctx ends or a part fails. It closes l.
func Run(ctx context.Context, cfg Config, l net.Listener) error {
	defer l.Close() //nolint:errcheck // the server may have closed it
	own := relay.DefaultConfig()
	own.Name, own.Source, own.BufferSize, own.Acknowledge, own.Log = ApplicationName, cfg.Source, bufferSize, relay.Policy{}, cfg.Log
	r, err := relay.New(own)
	if err != nil {
		return err
	}
	service := tracker.NewService(r.FollowWAL, cfg.Log)
	routes := http.NewServeMux()
	routes.HandleFunc("GET "+tracker.Path, func(w http.ResponseWriter, request *http.Request) {
		if !cfg.permits(request) {
			http.Error(w, "the tracker needs a token", http.StatusUnauthorized)
		} else if err := service.StreamFor(request.Context(), w, request.Header); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	web := &http.Server{Handler: routes, ReadHeaderTimeout: 5 * time.Second, IdleTimeout: time.Minute, ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug)}
	ctx, stop := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	running.Go(func() { stop(r.Run(ctx)) })
	running.Go(func() { stop(service.Run(ctx)) })
	running.Go(func() { stop(web.Serve(l)) })
	<-ctx.Done()
	web.Close() //nolint:errcheck // the service ends the other streams
	running.Wait()
	return context.Cause(ctx)
}

func (c Config) permits(r *http.Request) bool {
	if c.Token == "" || (r.TLS != nil && len(r.TLS.VerifiedChains) > 0) {
		return true
	}
	got, want := sha256.Sum256([]byte(r.Header.Get("Authorization"))), sha256.Sum256([]byte("Bearer "+c.Token))
	return subtle.ConstantTimeCompare(got[:], want[:]) == 1
}
