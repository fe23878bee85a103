package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
)

// Client calls other companions.
type Client struct {
	client *http.Client
	scheme string
	Token  *Token // nil for none
}

// A DialFunc connects to an address.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// NewClient returns a client that uses TLS if config is not nil. If dialTLS is not nil, it
// opens the TLS connections, and dial and config are not used for them.
func NewClient(config *tls.Config, dial, dialTLS DialFunc) *Client {
	scheme := "http"
	if config != nil {
		scheme = "https"
	}
	return &Client{scheme: scheme, client: &http.Client{Transport: &http.Transport{
		DialContext:         dial,
		DialTLSContext:      dialTLS,
		TLSClientConfig:     config,
		MaxIdleConnsPerHost: 4,
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	}}}
}

// WithoutKeepAlives returns a client that opens a new connection for each call.
func (c *Client) WithoutKeepAlives() *Client {
	transport := c.client.Transport.(*http.Transport).Clone()
	transport.DisableKeepAlives = true
	return &Client{scheme: c.scheme, Token: c.Token, client: &http.Client{Transport: transport}}
}

// Close closes the idle connections.
func (c *Client) Close() { c.client.CloseIdleConnections() }

// Call sends a request to whichever companion has the address, and decodes its answer into out.
func (c *Client) Call(ctx context.Context, addr, path string, in, out any) error {
	return c.CallMember(ctx, failover.Member{Companion: addr}, path, in, out)
}

// CallMember is like Call, but a companion with another name refuses the request. The address in the
// log may belong to another node by now, which must not be promoted or cloned in the member's place.
func (c *Client) CallMember(ctx context.Context, m failover.Member, path string, in, out any) error {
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
		req.Header.Set(HeaderAddressee, m.Name)
	}
	if c.scheme == "http" && needsKey(path) {
		req.Header.Set(HeaderKey, c.keyOf(ctx, m))
	}
	res, err := c.send(req)
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return fmt.Errorf("companion %s: %w", addr, cause)
		}
		return fmt.Errorf("companion %s: %w", addr, unwrapURL(err))
	}
	defer res.Body.Close() //nolint:errcheck // read to its end
	answer, err := io.ReadAll(io.LimitReader(res.Body, MaxCall))
	if err != nil {
		return fmt.Errorf("companion %s: %w", addr, err)
	}
	if res.StatusCode != http.StatusOK {
		refusal := &api.Error{}
		if json.Unmarshal(answer, refusal) != nil || refusal.Message == "" {
			refusal.Message = fmt.Sprintf("companion %s answered %s to %s", addr, res.Status, path)
			if res.StatusCode == http.StatusNotFound {
				refusal.Code = CodeOlder
			}
		}
		return refusal
	}
	return json.Unmarshal(answer, out)
}

// send sends a request with the token.
func (c *Client) send(req *http.Request) (*http.Response, error) {
	if c.Token == nil {
		return c.client.Do(req)
	}
	req.Header.Set("Authorization", Bearer(c.Token.Get()))
	res, err := c.client.Do(req)
	if err == nil && res.StatusCode == http.StatusUnauthorized {
		c.Token.Reload()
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

// Park keeps a connection to a companion open until it breaks or ctx ends. It calls reached when the
// companion has accepted the connection.
func (c *Client) Park(ctx context.Context, m failover.Member, reached func(Contact)) error {
	var at Contact
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { at.Addr = got.Conn.RemoteAddr().String() }})
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.scheme+"://"+m.Companion+PathPark, nil)
	if err != nil {
		return err
	}
	req.Header.Set(HeaderAddressee, m.Name)
	res, err := c.send(req)
	if err != nil {
		return err
	}
	defer res.Body.Close() //nolint:errcheck // the connection is not used again
	if res.StatusCode == http.StatusOK {
		at.Run, _ = strconv.ParseUint(res.Header.Get(HeaderRun), 10, 64)
		reached(at)
	}
	_, err = io.Copy(io.Discard, res.Body)
	if err == nil {
		err = io.EOF
	}
	return err
}

// A Contact is a connection on which a companion has answered.
type Contact struct {
	Addr string // IP address and port
	Run  uint64 // Run in the companion's reports; 0 for an earlier release
}

// AnswersAs reports whether the companion of m answers at the address in m within the time budget.
func (c *Client) AnswersAs(ctx context.Context, m failover.Member, budget time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	as := failover.Assignment{Node: m.Name} // m ignores an assignment without a term; any other node refuses this one
	return c.CallMember(ctx, m, PathAssign, as, &struct{}{}) == nil
}
