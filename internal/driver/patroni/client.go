package patroni

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/driver/front"
)

// Limits of one answer, in bytes. A member takes about 250.
const (
	maxBody   = 256 << 10
	maxHeader = 16 << 10
)

// A Client asks the members of one cluster. It is for one goroutine, and keeps no connection.
type Client struct {
	urls      []string
	next      int // index of the URL that is asked first
	timeout   time.Duration
	transport *http.Transport
}

// New returns a client for URLs of the form scheme://host:port. timeout applies to each of them. roots and dial may be nil.
// It begins with a random one, because all processes together would overload the five threads of one member (patroni/api.py).
func New(urls []string, timeout time.Duration, roots *x509.CertPool, dial func(ctx context.Context, network, addr string) (net.Conn, error)) *Client {
	return &Client{urls: urls, next: rand.IntN(max(len(urls), 1)), timeout: timeout, transport: &http.Transport{
		DialContext: dial, TLSClientConfig: &tls.Config{RootCAs: roots}, TLSHandshakeTimeout: timeout,
		DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: maxHeader,
	}}
}

// List returns the first valid answer. It begins with the URL that has given the last one.
func (c *Client) List(ctx context.Context) (front.Listing, error) {
	defer c.transport.CloseIdleConnections() // this also ends attempts to connect
	var failures []string
	for range c.urls {
		listing, err := c.ask(ctx, c.urls[c.next])
		if err == nil {
			return listing, nil
		}
		failures = append(failures, c.urls[c.next]+": "+err.Error())
		c.next = (c.next + 1) % len(c.urls)
	}
	return front.Listing{}, errors.New(strings.Join(failures, "; "))
}

// ask asks one member. Only /patroni tells to which cluster it belongs.
func (c *Client) ask(ctx context.Context, url string) (listing front.Listing, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, c.timeout, fmt.Errorf("no answer within probe_timeout (%v)", c.timeout))
	defer cancel()
	listing.Members, err = get(ctx, c, url+"/cluster", parseCluster)
	if err != nil {
		return listing, fmt.Errorf("GET /cluster: %w", cmp.Or(context.Cause(ctx), err))
	}
	listing.SystemID, err = get(ctx, c, url+"/patroni", parseSystemID)
	if err != nil {
		return listing, fmt.Errorf("GET /patroni: %w", cmp.Or(context.Cause(ctx), err))
	}
	return listing, nil
}

// get returns the parsed answer for a URL. It follows no redirect and uses no proxy.
func get[T any](ctx context.Context, c *Client, url string, parse func([]byte) (T, error)) (none T, _ error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return none, err
	}
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return none, err
	}
	defer response.Body.Close() //nolint:errcheck // it was only read
	if response.StatusCode != http.StatusOK {
		return none, fmt.Errorf("status %d: see Patroni's log, and %s", response.StatusCode, wrongPort)
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxBody+1))
	switch {
	case err != nil:
		return none, err
	case len(body) > maxBody:
		return none, fmt.Errorf("the answer has more than %d bytes: %s", maxBody, wrongPort)
	}
	return parse(body)
}
