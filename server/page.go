package server

import (
	"context"
	"log/slog"
	"net/http"
	"strings"

	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/page"
)

// newPage returns the web page of s; nil if it is switched off.
func newPage(s *Server) *page.Page {
	if !s.cfg.ui {
		return nil
	}
	return page.New(page.Config{API: s.api, Bulletin: s.board.read, SilentAfter: silentAfter, Silent: s.silentMembers})
}

// logPage logs the address of the page, unless it is switched off.
func logPage(ctx context.Context, cfg config.Config, log *slog.Logger) {
	scheme := "http://"
	if cfg.TLS != "" {
		scheme = "https://"
	}
	if cfg.UI {
		log.InfoContext(ctx, "the page shows the cluster", "node", cfg.Name, "url", scheme+cfg.Advertise+page.Path)
	}
}

// clientHandler returns the handler for operators and drivers: the API and the page.
func (s *Server) clientHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", s.api)
	if s.page != nil {
		mux.Handle(page.Path, s.page)
		mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Vary", "Accept")
			if !wantsPage(r) { // a health check would take a redirect for the answer of a primary
				s.api.ServeHTTP(w, r)
				return
			}
			w.Header().Set("Location", "."+page.Path) // http.Redirect would drop the prefix of a reverse proxy
			w.WriteHeader(http.StatusFound)
		})
	} else {
		mux.HandleFunc(page.Path, func(w http.ResponseWriter, _ *http.Request) {
			writeError(w, &api.Error{Code: api.CodeNotFound, Message: "the page is switched off", Hint: "set ui = on, and restart the companion"})
		})
	}
	return mux
}

// javaAccept begins the Accept header that Java's HttpURLConnection sends by default, also for a health check.
const javaAccept = "text/html, image/gif,"

// wantsPage reports whether a request comes from a browser.
func wantsPage(r *http.Request) bool {
	accept := r.Header.Get("Accept")
	return strings.Contains(accept, "text/html") && !strings.HasPrefix(accept, javaAccept)
}

// silentMembers returns why the companions of members do not answer, by name.
func (s *Server) silentMembers(ctx context.Context) map[string]error {
	silent := map[string]error{}
	members := s.log.State().Members
	if len(members) == 0 {
		return silent
	}
	for _, a := range s.members.AskAll(ctx, s.members.Describe(), nil) {
		for _, m := range members {
			if m.Companion == a.Addr && a.Err != nil && !a.IsOlder() {
				silent[m.Name] = a.Err
			}
		}
	}
	return silent
}
