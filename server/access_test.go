package server

import (
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/server/internal/port"
)

// issue creates an authority and a certificate that it signs, both at the given time. It returns
// the certificate.
func issue(t *testing.T, name string, at time.Time, create func(certs.Request) (string, error)) *x509.Certificate {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "ca")
	must.OK(t, certs.Init(certs.Request{Dir: dir, Now: at}))
	made, err := create(certs.Request{Dir: dir, Name: name, Hosts: []string{"127.0.0.1"}, Now: at})
	must.OK(t, err)
	id, err := certs.Load(made, nil)
	must.OK(t, err)
	return id.Certificate()
}

func TestOnlyTheNodeItselfReplicatesAsItsStandby(t *testing.T) {
	now := time.Now()
	node := func(name string, at time.Time) *x509.Certificate { return issue(t, name, at, certs.Node) }
	state := &failover.State{
		Members: []failover.Member{{Name: "n1", Companion: "127.0.0.1:7101"}, {Name: "n2", Companion: "127.0.0.1:7102"}, {Name: "n4", Companion: "127.0.0.1:7104"}},
		Removed: map[string]time.Time{"n3": now, "n4": now},
	}
	a := access{func() *failover.State { return state }}
	for name, tt := range map[string]struct {
		cert    *x509.Certificate
		standby string
		refusal string
	}{
		"its own standby":              {node("n2", now), "n2", ""},
		"the relay of a node":          {node("n2", now), "helios", ""},
		"another node's standby":       {node("n1", now), "n2", "the certificate is that of n1, not of n2"},
		"another node's, in capitals":  {node("n1", now), "N2", "the certificate is that of n1, not of n2"},
		"a client with a node's name":  {issue(t, "n2", now, certs.Client), "n2", "no node's certificate"},
		"a client":                     {issue(t, "ops", now, certs.Client), "ops", "no node's certificate"},
		"no certificate":               {nil, "n2", "no node's certificate"},
		"a removed node":               {node("n3", now.Add(-time.Minute)), "helios", "n3 was removed"},
		"a removed node that is back":  {node("n4", now.Add(time.Second)), "n4", ""},
		"its certificate from earlier": {node("n4", now.Add(-time.Second)), "n4", "n4 was removed"},
	} {
		t.Run(name, func(t *testing.T) {
			err := a.checkStandby(tt.cert, tt.standby)
			if (tt.refusal == "" && err != nil) || (tt.refusal != "" && (err == nil || !strings.Contains(err.Error(), tt.refusal))) {
				t.Errorf("checkStandby(%s) = %v, want %q", tt.standby, err, tt.refusal)
			}
		})
	}
}

// Certificates of other authorities may lack the name of the node. Such a certificate must contain
// the address of the node.
func TestCertificatesOfOtherAuthoritiesNeedTheAddressOfTheNode(t *testing.T) {
	cert := issue(t, "database servers", time.Now(), func(r certs.Request) (string, error) {
		r.Name = "server"
		return certs.Node(r)
	})
	foreign := *cert
	foreign.Issuer.CommonName = "Example Ltd"
	state := &failover.State{Members: []failover.Member{{Name: "n1", Companion: "127.0.0.1:7101"}, {Name: "n2", Companion: "db2:7101"}}}
	a := access{func() *failover.State { return state }}
	if err := a.checkStandby(&foreign, "n1"); err != nil {
		t.Errorf("checkStandby of a node with its address = %v, want nil", err)
	}
	if a.checkStandby(&foreign, "n2") == nil {
		t.Error("checkStandby accepts a certificate with the address of another node")
	}
	if a.checkStandby(cert, "n1") == nil {
		t.Error("checkStandby accepts a certificate of helios with another name")
	}
}

func TestACertificateWithoutVerificationIsNone(t *testing.T) {
	if got := port.CertificateOf(&tls.ConnectionState{PeerCertificates: []*x509.Certificate{{}}}); got != nil {
		t.Errorf("certificateOf an unverified connection = %v, want nil", got)
	}
}

func TestOnlyANodeOfARemoteZonePassesOnThePositionsOfThatZone(t *testing.T) {
	state := &failover.State{Primary: "a1", Members: []failover.Member{
		{Name: "a1", Zone: "a"},
		{Name: "a2", Zone: "a"},
		{Name: "b1", Zone: "b"},
		{Name: "b2", Zone: "b"},
		{Name: "bw", Zone: "b", Witness: true},
		{Name: "x1"},
		{Name: "x2"},
	}}
	a := access{func() *failover.State { return state }}
	for _, tt := range []struct {
		hub, standby string
		may          bool
	}{{"b1", "b2", true}, {"a2", "a2", true}, {"a2", "b2", false}, {"b1", "a2", false}, {"a1", "a2", false}, {"bw", "b2", false}, {"x1", "x2", false}} {
		if err := a.checkBehind(issue(t, tt.hub, time.Now(), certs.Node), tt.standby); (err == nil) != tt.may {
			t.Errorf("checkBehind(%s, %s) = %v, want permitted: %v", tt.hub, tt.standby, err, tt.may)
		}
	}
}
