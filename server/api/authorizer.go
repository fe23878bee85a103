package api

import (
	"crypto/sha256"
	"crypto/subtle"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// An authorizer checks the permissions of clients.
type authorizer struct {
	tokens      [][sha256.Size]byte // digests of the tokens that are valid for orders
	readTokens  [][sha256.Size]byte // digests of the tokens that are valid for queries only
	clientCerts bool
	sameOrigin  *http.CrossOriginProtection
}

func newAuthorizer(cfg Config) authorizer {
	z := authorizer{clientCerts: cfg.ClientCerts, sameOrigin: http.NewCrossOriginProtection()}
	if cfg.Token != "" {
		z.tokens = append(z.tokens, digest(cfg.Token))
	}
	if cfg.ReadToken != "" {
		z.readTokens = append(z.readTokens, digest(cfg.ReadToken))
	}
	return z
}

// check returns an error if the client of r lacks the required permission.
func (z authorizer) check(r *http.Request, a access) error {
	switch a {
	case accessPublic:
		return nil
	case accessRead:
		if len(z.readTokens) == 0 || z.hasToken(r, z.readTokens) || z.hasToken(r, z.tokens) || z.hasCertificate(r) {
			return nil
		}
		return unauthorized(r, "queries need a token")
	case accessOrder:
		return z.checkOrder(r)
	}
	panic("api: a route has no access class")
}

// checkOrder returns an error if the client of r may not give orders.
func (z authorizer) checkOrder(r *http.Request) error {
	if err := z.sameOrigin.Check(r); err != nil {
		return &Error{Code: CodeForbidden, Message: "orders of other web pages are refused"}
	}
	switch {
	case z.hasToken(r, z.tokens), z.hasCertificate(r):
		return nil
	case len(z.tokens) == 0 && !z.clientCerts:
		return checkLocal(r)
	default:
		return unauthorized(r, "orders need a token or a client certificate")
	}
}

// checkLocal admits only clients on this machine. It refuses web pages in a browser on this
// machine: through DNS rebinding, a page can reach a loopback address, but the Host header still
// contains the page's own name. HTML forms are refused later, when decode() checks their
// Content-Type.
func checkLocal(r *http.Request) error {
	hint := "configure a token file or client certificates to accept orders from other machines"
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	switch {
	case err != nil || !peer.Addr().Unmap().IsLoopback():
		return &Error{Code: CodeForbidden, Message: "orders are accepted from this machine only", Hint: hint}
	case r.Header.Get("Forwarded") != "" || r.Header.Get("X-Forwarded-For") != "":
		return &Error{Code: CodeForbidden, Message: "orders through a proxy are refused", Hint: hint}
	case !loopbackHost(r.Host):
		return &Error{Code: CodeForbidden, Message: "the Host header does not name this machine", Hint: "use localhost or 127.0.0.1 as the companion's address"}
	}
	return nil
}

// loopbackHost reports whether a Host header names this machine.
func loopbackHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if host == "localhost" {
		return true
	}
	addr, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil && addr.Unmap().IsLoopback()
}

// hasToken reports whether r has one of the tokens.
func (z authorizer) hasToken(r *http.Request, tokens [][sha256.Size]byte) bool {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return false
	}
	brought := digest(strings.TrimSpace(token))
	known := 0
	for _, t := range tokens {
		known |= subtle.ConstantTimeCompare(brought[:], t[:])
	}
	return known == 1
}

// hasCertificate reports whether r came with a client certificate that the server has
// verified.
func (z authorizer) hasCertificate(r *http.Request) bool {
	return z.clientCerts && r.TLS != nil && len(r.TLS.VerifiedChains) > 0
}

func unauthorized(r *http.Request, message string) error {
	if r.Header.Get("Authorization") != "" {
		message += ", and the one in the request is not valid"
	}
	return &Error{Code: CodeUnauthorized, Message: message, Hint: "Authorization: Bearer TOKEN, or the helios command with --token_file"}
}

// clientOf describes the client of an order, without secrets.
func clientOf(r *http.Request) string {
	who := "client"
	switch {
	case r.TLS != nil && len(r.TLS.VerifiedChains) > 0:
		who = r.TLS.PeerCertificates[0].Subject.CommonName
	case r.Header.Get("Authorization") != "":
		who = "token"
	}
	return who + " at " + r.RemoteAddr
}

// isJSON reports whether the Content-Type of r is JSON. A form on a web page cannot send
// that type without a CORS preflight request.
func isJSON(r *http.Request) bool {
	kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return err == nil && kind == "application/json"
}
