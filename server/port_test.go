package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/server/internal/port"
)

// A client announces a body and sends only its beginning.
func TestASlowBodyEndsItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1")
		c.await("n1 is primary", c.ready("n1", "n1"))
		for _, path := range []string{peer.PathReport, peer.PathSeal, "/v1/pause"} {
			conn, err := c.net.DialContext(t.Context(), "tcp", "n1:7101")
			must.OK(t, err)
			fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{", path)
			began := time.Now()
			must.OK(t, conn.SetReadDeadline(began.Add(time.Minute)))
			res, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatalf("POST %s: %v", path, err)
			}
			res.Body.Close()
			if took := time.Since(began); took > port.BodyTimeout+time.Second || res.StatusCode == http.StatusOK {
				t.Errorf("POST %s is answered with %s after %v, want an error within %v", path, res.Status, took, port.BodyTimeout)
			}
			conn.Close()
		}
	})
}

// A witness has no relay for standbys, so it closes their connections.
func TestAWitnessClosesConnectionsOfStandbys(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must.OK(t, err)
	listeners := NewListeners(l, nil, quiet)
	New(Config{Log: quiet}, listeners, noLog{}, nil)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- listeners.mux.Run(ctx) }()
	defer func() { stop(); <-ended }()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	must.OK(t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, "\x00\x00\x00\x08")
	must.OK(t, err)
	conn.SetReadDeadline(time.Now().Add(30 * time.Second))
	if _, err := conn.Read(make([]byte, 1)); err == nil || strings.Contains(err.Error(), "timeout") {
		t.Errorf("Read = %v, want the end of the connection", err)
	}
}

// noLog stands for the Raft log in a test that does not use one.
type noLog struct{ Membership }
