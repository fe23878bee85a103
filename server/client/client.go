package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
)

// Options configure the connections to companions. The zero value means HTTP without TLS
// and without a token.
type Options struct {
	Token   string        // bearer token; "" for none
	TLS     *tls.Config   // for addresses without a scheme; nil: no TLS
	Timeout time.Duration // time limit of a query at one companion; 5 s if 0

	// OrderTimeout is the time limit of an order; 90 s if 0. That is longer than the
	// companion's own limit, so that the companion's answer arrives.
	OrderTimeout time.Duration
	// Heartbeat is the longest interval between two bulletins of the watch stream; 2 s if
	// 0. After three intervals of silence the client changes to another companion.
	Heartbeat time.Duration
	// Positions is the shortest interval between bulletins that differ in WAL positions
	// only; 0 for the companion's default.
	Positions time.Duration
	// Dial connects to an address, for tests and tunnels. If it is nil, a net.Dialer connects.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// DialTLS connects with TLS. If it is set, Dial and TLS are not used for such connections. A
	// client that runs for a long time can use it to load renewed certificates.
	DialTLS func(ctx context.Context, network, addr string) (net.Conn, error)
}

// withDefaults returns o with defaults for fields that are zero.
func (o Options) withDefaults() Options {
	if o.Timeout <= 0 {
		o.Timeout = 5 * time.Second
	}
	if o.OrderTimeout <= 0 {
		o.OrderTimeout = 90 * time.Second
	}
	if o.Heartbeat <= 0 {
		o.Heartbeat = 2 * time.Second
	}
	if o.Dial == nil {
		o.Dial = (&net.Dialer{Timeout: 3 * time.Second}).DialContext
	}
	return o
}

// A Client calls the companions of one cluster. It is safe for concurrent use.
type Client struct {
	options Options
	http    *http.Client
	bases   []*url.URL   // base URLs of the companions
	current atomic.Int64 // index in bases of the companion that answered last
}

// New returns a client for the companions at addrs. An address is host:port, optionally
// with http:// or https:// in front. New does not connect.
func New(addrs []string, o Options) (*Client, error) {
	if len(addrs) == 0 {
		return nil, errors.New("no address of a companion")
	}
	c := &Client{options: o.withDefaults()}
	for _, addr := range addrs {
		base, err := baseOf(addr, o.TLS != nil)
		if err != nil {
			return nil, err
		}
		c.bases = append(c.bases, base)
	}
	c.http = &http.Client{
		Transport: &http.Transport{
			DialContext: c.options.Dial, DialTLSContext: c.options.DialTLS, TLSClientConfig: o.TLS.Clone(), ForceAttemptHTTP2: true,
			TLSHandshakeTimeout: 3 * time.Second, IdleConnTimeout: 30 * time.Second, MaxIdleConnsPerHost: 2,
		},
		// send() handles redirects, because the token must go only to the leader that a companion
		// names.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c, nil
}

// baseOf returns the base URL of the companion at addr.
func baseOf(addr string, secure bool) (*url.URL, error) {
	text := addr
	if !strings.Contains(text, "://") {
		text = map[bool]string{false: "http://", true: "https://"}[secure] + text
	}
	u, err := url.Parse(text)
	if err != nil || !isHostAndPort(u) {
		return nil, fmt.Errorf("%q is not the address of a companion: the form is host:port", addr)
	}
	return &url.URL{Scheme: u.Scheme, Host: u.Host}, nil
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// isHostAndPort reports whether u is an HTTP URL with a port, and without a user or a path.
func isHostAndPort(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasMore := u.User != nil || strings.Trim(u.Path, "/") != ""
	return isHTTP && u.Port() != "" && !hasMore
}
