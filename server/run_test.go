package server

import (
	"crypto/tls"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/server/config"
)

// The relay keeps the configuration of its source for as long as the primary stays. It must be able
// to connect again after the certificates were renewed, even by another authority.
func TestConnectionsForWALUseRenewedCertificates(t *testing.T) {
	newNode := func() string {
		r := certs.Request{Dir: filepath.Join(t.TempDir(), "ca"), Name: "n1", Hosts: []string{"127.0.0.1"}, Now: time.Now()}
		must.OK(t, certs.Init(r))
		home, err := certs.Node(r)
		must.OK(t, err)
		return home
	}
	home, renewed := newNode(), newNode()
	w := wiring{cfg: config.Config{Name: "n1", TLS: home}, log: quiet}
	must.OK(t, w.secrets())
	source, err := w.peer(failover.Member{Name: "n2", Companion: "127.0.0.1:7101", Postgres: "127.0.0.1:5432"}, true)
	must.OK(t, err)
	other, err := certs.Load(renewed, quiet)
	must.OK(t, err)
	l, err := tls.Listen("tcp", "127.0.0.1:0", other.Server(true))
	must.OK(t, err)
	defer l.Close()
	connect := func() error {
		answered := make(chan struct{})
		go func() {
			defer close(answered)
			if conn, err := l.Accept(); err == nil {
				conn.Write([]byte("x"))
				conn.Close()
			}
		}()
		defer func() { <-answered }()
		conn, err := tls.Dial("tcp", l.Addr().String(), source.TLSConfig)
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = io.ReadFull(conn, make([]byte, 1)) // with TLS 1.3 the client learns only here that it was refused
		return err
	}
	if connect() == nil {
		t.Fatal("a node of another authority is accepted")
	}
	for _, file := range []string{"node.key", "node.crt", "ca.crt"} {
		must.OK(t, os.WriteFile(filepath.Join(home, file), must.ReadFile(t, filepath.Join(renewed, file)), 0o600))
	}
	for began := time.Now(); ; { // changes are noticed within a second
		err := connect()
		if err == nil {
			return
		}
		if time.Since(began) > time.Minute {
			t.Fatalf("connection with renewed certificates: %v", err)
		}
	}
}
