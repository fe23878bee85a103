package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/server/internal/port"
)

type (
	epochCall   struct{ Epoch failover.Epoch }
	observeCall struct {
		Node                string
		Round               uint64
		Companion, Postgres string
	}
	empty struct{}
)

// handle returns an HTTP handler that decodes a request, calls do and encodes its result.
func handle[In, Out any](do func(ctx context.Context, in In) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var in In
		body, err := io.ReadAll(io.LimitReader(r.Body, peer.MaxCall))
		if err == nil {
			err = json.Unmarshal(body, &in)
		}
		if err != nil {
			writeError(w, &api.Error{Code: api.CodeBadRequest, Message: "the request cannot be decoded: " + err.Error()})
			return
		}
		port.Raise(r.Context(), port.ClassCompanion)
		out, err := do(r.Context(), in)
		if err != nil {
			writeError(w, err)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(out) //nolint:errcheck // the caller is gone
	}
}

// writeError answers a request with an error.
func writeError(w http.ResponseWriter, err error) {
	answer, ok := errors.AsType[*api.Error](err)
	if !ok {
		answer = &api.Error{Code: api.CodeInternal, Message: err.Error()}
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(answer.Status())
	json.NewEncoder(w).Encode(answer) //nolint:errcheck // the caller is gone
}

// handlePark holds a connection open until this companion ends, so that the calling companion
// notices the end.
func (s *Server) handlePark(w http.ResponseWriter, r *http.Request) {
	port.Raise(r.Context(), port.ClassCompanion)
	w.Header().Set(peer.HeaderRun, strconv.FormatUint(cmp.Or(s.node.Picture().Run, s.run), 10)) // as in report()
	w.WriteHeader(http.StatusOK)
	if err := http.NewResponseController(w).Flush(); err != nil {
		return
	}
	select {
	case <-r.Context().Done():
	case <-s.closing:
	}
}

// peersOnly admits only members of the cluster. With TLS these are clients with a node's
// certificate. Without TLS they are clients on this machine, or any client if
// Config.Insecure is set. They then also need the cluster's token, if it has one.
func (s *Server) peersOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch addressee := r.Header.Get(peer.HeaderAddressee); {
		case s.cfg.TLS != nil && !isNode(r.TLS):
			writeError(w, &api.Error{Code: api.CodeForbidden, Message: "only members of the cluster may make this call: it needs the certificate of a node", Hint: "create one with helios cert node"})
		case s.cfg.TLS == nil && !s.cfg.Insecure && !fromLoopback(r):
			writeError(w, &api.Error{Code: api.CodeForbidden, Message: "without TLS only clients on this machine may make this call", Hint: "give every companion a certificate with helios cert"})
		case r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "":
			// Without this check a web page in a browser on this machine could order a
			// failover.
			writeError(w, &api.Error{Code: api.CodeForbidden, Message: "only members of the cluster may make this call, not web pages"})
		case s.cfg.TLS == nil && !s.tokenPermits(r):
			// Companions of the first release forward orders without a token. Error.Leader makes
			// the client repeat the order here with its own token.
			writeError(w, &api.Error{
				Code: api.CodeUnauthorized, Message: "calls between companions need the token of the cluster", Leader: s.cfg.Self.Companion,
				Hint: "use the same token_file for all companions",
			})
		case addressee != "" && addressee != s.cfg.Self.Name:
			writeError(w, &api.Error{
				Code: peer.CodeWrongNode, Message: fmt.Sprintf("the call is for %q, but %s has this address now", addressee, s.cfg.Self.Name),
				Hint: "try again when that node's companion runs and has reported its new address",
			})
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func isNode(state *tls.ConnectionState) bool {
	_, node := certs.Peer(state)
	return node
}

func fromLoopback(r *http.Request) bool {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return !strings.Contains(r.RemoteAddr, ".") // an address without an IP belongs to an in-memory listener of a test
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}
