package server

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/server/api"
)

// Paths of the calls between companions.
const (
	pathReport  = "/peer/report"
	pathAssign  = "/peer/assign"
	pathSeal    = "/peer/seal"
	pathPrepare = "/peer/prepare"
	pathStop    = "/peer/stop"
	pathPromote = "/peer/promote"
	pathObserve = "/peer/observe"
	pathJoin    = "/peer/join"
	pathOrder   = "/peer/order"
	pathReinit  = "/peer/reinit"
	pathKnown   = "/peer/known"
	pathPark    = "/peer/park"
	pathHello   = "/peer/hello"

	pathPassword = "/peer/password"

	pathCancelReinit = "/peer/reinit/cancel" // a field of pathReinit would make an earlier release begin a clone
)

// maxCall limits the size of a request or an answer between companions.
const maxCall = 4 << 20

type (
	epochCall   struct{ Epoch failover.Epoch }
	observeCall struct {
		Node                string
		Round               uint64
		Companion, Postgres string
	}
	empty struct{}
)

// Error codes of the calls between companions, besides those of the API.
const (
	codeTaken     api.Code = "name_taken" // permanent: repeating the request does not help
	codeNoMember  api.Code = "not_a_member"
	codeWrongNode api.Code = "wrong_node"
	codeWitness   api.Code = "witness"
	codeOlder     api.Code = "older_release" // the companion does not know the call
)

// peerClient calls other companions.
type peerClient struct {
	client *http.Client
	scheme string
	token  *peerToken // nil for none
}

// A dialFunc connects to an address.
type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// newPeerClient returns a client that uses TLS if config is not nil. If dialTLS is not nil, it
// opens the TLS connections, and dial and config are not used for them.
func newPeerClient(config *tls.Config, dial, dialTLS dialFunc) *peerClient {
	scheme := "http"
	if config != nil {
		scheme = "https"
	}
	return &peerClient{scheme: scheme, client: &http.Client{Transport: &http.Transport{
		DialContext:         dial,
		DialTLSContext:      dialTLS,
		TLSClientConfig:     config,
		MaxIdleConnsPerHost: 4,
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	}}}
}

// withoutKeepAlives returns a client that opens a new connection for each call.
func (c *peerClient) withoutKeepAlives() *peerClient {
	transport := c.client.Transport.(*http.Transport).Clone()
	transport.DisableKeepAlives = true
	return &peerClient{scheme: c.scheme, token: c.token, client: &http.Client{Transport: transport}}
}

func (c *peerClient) close() { c.client.CloseIdleConnections() }

// call sends a request to whichever companion has the address, and decodes its answer into out.
func (c *peerClient) call(ctx context.Context, addr, path string, in, out any) error {
	return c.callMember(ctx, failover.Member{Companion: addr}, path, in, out)
}

// headerAddressee has the name of the member that a call is meant for. Earlier releases neither send
// nor check it.
const headerAddressee = "Helios-Addressee"

// callMember is like call, but a companion with another name refuses the request. The address in the
// log may belong to another node by now, which must not be promoted or cloned in the member's place.
func (c *peerClient) callMember(ctx context.Context, m failover.Member, path string, in, out any) error {
	addr := m.Companion
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.scheme+"://"+addr+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	if m.Name != "" {
		req.Header.Set(headerAddressee, m.Name)
	}
	res, err := c.send(req)
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return fmt.Errorf("companion %s: %w", addr, cause)
		}
		return fmt.Errorf("companion %s: %w", addr, unwrapURL(err))
	}
	defer res.Body.Close() //nolint:errcheck // read to its end
	answer, err := io.ReadAll(io.LimitReader(res.Body, maxCall))
	if err != nil {
		return fmt.Errorf("companion %s: %w", addr, err)
	}
	if res.StatusCode != http.StatusOK {
		refusal := &api.Error{}
		if json.Unmarshal(answer, refusal) != nil || refusal.Message == "" {
			refusal.Message = fmt.Sprintf("companion %s answered %s to %s", addr, res.Status, path)
			if res.StatusCode == http.StatusNotFound {
				refusal.Code = codeOlder
			}
		}
		return refusal
	}
	return json.Unmarshal(answer, out)
}

// send sends a request with the token.
func (c *peerClient) send(req *http.Request) (*http.Response, error) {
	if c.token == nil {
		return c.client.Do(req)
	}
	req.Header.Set("Authorization", bearer(c.token.get()))
	res, err := c.client.Do(req)
	if err == nil && res.StatusCode == http.StatusUnauthorized {
		c.token.reload()
	}
	return res, err
}

// unwrapURL removes the *url.Error that net/http puts around an error. The caller knows
// the URL.
func unwrapURL(err error) error {
	type wrapper interface{ Unwrap() error }
	if w, ok := err.(wrapper); ok {
		if inner := w.Unwrap(); inner != nil {
			return inner
		}
	}
	return err
}

// headerRun has the Run of a companion's reports, in its answer to pathPark. Earlier releases do not send it.
const headerRun = "Helios-Run"

// park keeps a connection to a companion open until it breaks or ctx ends. It calls reached when the
// companion has accepted the connection.
func (c *peerClient) park(ctx context.Context, m failover.Member, reached func(contact)) error {
	var at contact
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { at.addr = got.Conn.RemoteAddr().String() }})
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.scheme+"://"+m.Companion+pathPark, nil)
	if err != nil {
		return err
	}
	req.Header.Set(headerAddressee, m.Name)
	res, err := c.send(req)
	if err != nil {
		return err
	}
	defer res.Body.Close() //nolint:errcheck // the connection is not used again
	if res.StatusCode == http.StatusOK {
		at.run, _ = strconv.ParseUint(res.Header.Get(headerRun), 10, 64)
		reached(at)
	}
	_, err = io.Copy(io.Discard, res.Body)
	if err == nil {
		err = io.EOF
	}
	return err
}

// handle returns an HTTP handler that decodes a request, calls do and encodes its result.
func handle[In, Out any](do func(ctx context.Context, in In) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var in In
		body, err := io.ReadAll(io.LimitReader(r.Body, maxCall))
		if err == nil {
			err = json.Unmarshal(body, &in)
		}
		if err != nil {
			writeError(w, &api.Error{Code: api.CodeBadRequest, Message: "the request cannot be decoded: " + err.Error()})
			return
		}
		proved(r.Context(), classCompanion)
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
	proved(r.Context(), classCompanion)
	w.Header().Set(headerRun, strconv.FormatUint(cmp.Or(s.node.Picture().Run, s.run), 10)) // as in report()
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
		switch addressee := r.Header.Get(headerAddressee); {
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
				Code: codeWrongNode, Message: fmt.Sprintf("the call is for %q, but %s has this address now", addressee, s.cfg.Self.Name),
				Hint: "try again when that node's companion runs and has reported its new address",
			})
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func bearer(token string) string { return "Bearer " + token }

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
