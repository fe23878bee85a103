package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/port"
)

// An access decides what a verified certificate permits. It compares the certificate with the nodes
// in the log, because removed nodes still have certificates that the authority has signed.
type access struct {
	state func() *failover.State
}

var errNoNode = errors.New("only nodes of the cluster may do this, and the client has no node's certificate; create one with helios cert node")

// checkCurrent returns an error if the certificate is that of a removed node.
func (a access) checkCurrent(cert *x509.Certificate) error {
	if !certs.IsNode(cert) {
		return nil
	}
	for name, at := range a.state().Removed {
		if certs.IsFor(cert, name) && !certs.MadeAt(cert).After(at) {
			return fmt.Errorf("%s was removed from the cluster after its certificate was made; to let it join again, create a new one with helios cert node", name)
		}
	}
	return nil
}

// checkNode returns an error if the certificate is not a node's, or if the node was removed.
func (a access) checkNode(cert *x509.Certificate) error {
	if !certs.IsNode(cert) {
		return errNoNode
	}
	return a.checkCurrent(cert)
}

// checkMember returns an error unless the certificate is that of m.
func (a access) checkMember(cert *x509.Certificate, m failover.Member) error {
	if err := a.checkNode(cert); err != nil {
		return err
	}
	if !certs.IsFor(cert, m.Name, hostOf(m.Companion), hostOf(m.Postgres)) {
		return fmt.Errorf("the certificate is that of %s, not of %s; give each node its own certificate with helios cert node --name %s", certs.NodeOf(cert), m.Name, m.Name)
	}
	return nil
}

// checkStandby returns an error if a standby with this certificate may not replicate under the
// given name. The name of a member is reserved for that member, because commits may wait for the
// standby with this name. Every node may use any other name, as the relays do.
func (a access) checkStandby(cert *x509.Certificate, standby string) error {
	for _, m := range a.state().Members {
		if strings.EqualFold(m.Name, standby) { // the relay ignores case too
			return a.checkMember(cert, m)
		}
	}
	return a.checkNode(cert)
}

// checkBehind returns an error if a relay with this certificate may not pass on the positions of the
// named standby. Besides its own standby, a node may speak for the members of its zone, whose hub it may
// be. That does not apply in the zone of the primary, which has no hub.
func (a access) checkBehind(cert *x509.Certificate, standby string) error {
	s := a.state()
	m, _ := s.Member(standby)
	if primary, _ := s.Member(s.Primary); m.Zone != "" && m.Zone != primary.Zone {
		for _, hub := range s.Members {
			if hub.Zone == m.Zone && !hub.Witness && a.checkMember(cert, hub) == nil {
				return nil
			}
		}
	}
	return a.checkStandby(cert, standby)
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr) // "" for a witness, which has no PostgreSQL address
	return host
}

// forbidden returns the API's error for a client whose certificate does not suffice.
func forbidden(err error) error {
	return &api.Error{Code: api.CodeForbidden, Message: err.Error()}
}

// checkCaller returns an error unless the call comes from the companion of m.
func (s *Server) checkCaller(ctx context.Context, m failover.Member) error {
	if s.cfg.TLS == nil {
		return nil
	}
	if err := s.access.checkMember(port.CertificateOf(port.TLSOf(ctx)), m); err != nil {
		return forbidden(err)
	}
	return nil
}

// recheckSubscribers disconnects removed nodes from the relay.
func (s *Server) recheckSubscribers(ctx context.Context) error {
	r := s.node.Relay()
	for {
		_, changed := s.log.Watch()
		if r != nil {
			r.Recheck()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
