package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestTheEndOfTheAuthorityIsThatOfTheChainInUse(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	type signer struct {
		cert *x509.Certificate
		key  *ecdsa.PrivateKey
	}
	// issue makes a root if by is nil, and a new key if key is nil.
	issue := func(name string, days int, by *signer, key *ecdsa.PrivateKey) *signer {
		cert, err := Request{Now: now}.template(pkix.Name{CommonName: name}, days)
		must.OK(t, err)
		asAuthority(cert)
		if key == nil {
			key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
			must.OK(t, err)
		}
		if by == nil {
			by = &signer{cert, key}
		}
		der, err := x509.CreateCertificate(rand.Reader, cert, by.cert, &key.PublicKey, by.key)
		must.OK(t, err)
		cert, err = x509.ParseCertificate(der)
		must.OK(t, err)
		return &signer{cert, key}
	}
	root, other := issue("root", 50, nil, nil), issue("root", 2, nil, nil)
	renewed, short, long := issue("root", 900, nil, root.key), issue("short", 20, root, nil), issue("long", 70, root, nil)
	for _, tt := range []struct {
		name         string
		chain, roots []*signer
		days         int // 0: unknown
	}{
		{"one root", []*signer{issue("n1", 100, root, nil)}, []*signer{root}, 50},
		{"a replaced root is still listed", []*signer{issue("n1", 100, root, nil)}, []*signer{other, root}, 50},
		{"both versions of a renewed root", []*signer{issue("n1", 100, root, nil)}, []*signer{renewed, root}, 900},
		{"an intermediate ends first", []*signer{issue("n1", 100, short, nil), short}, []*signer{root}, 20},
		{"the root ends first", []*signer{issue("n1", 100, long, nil), long}, []*signer{root}, 50},
		{"only a foreign root", []*signer{issue("n1", 100, root, nil)}, []*signer{other}, 0},
	} {
		pair, roots := &tls.Certificate{Leaf: tt.chain[0].cert}, []*x509.Certificate(nil)
		for _, s := range tt.chain {
			pair.Certificate = append(pair.Certificate, s.cert.Raw)
		}
		for _, s := range tt.roots {
			roots = append(roots, s.cert)
		}
		want := Expiry{Own: now.Add(100 * 24 * time.Hour)}
		if tt.days > 0 {
			want.Authority = now.Add(time.Duration(tt.days) * 24 * time.Hour)
		}
		if got := expiryOf(pair, roots); !got.Own.Equal(want.Own) || !got.Authority.Equal(want.Authority) {
			t.Errorf("%s: expiryOf = %v, want %v", tt.name, got, want)
		}
	}
}

func TestProblemsBeginThirtyDaysBeforeTheEnd(t *testing.T) {
	id := identity(t, cluster(t)+"/n1")
	ends := id.Expiry()
	for _, tt := range []struct {
		now  time.Time
		want []string
	}{
		{ends.Own.Add(-ExpiresSoon), nil},
		{ends.Own.Add(-ExpiresSoon + time.Second), []string{"node expires in 29 days"}},
		{ends.Own.Add(-time.Hour), []string{"node expires in less than 24 hours"}},
		{ends.Own.Add(time.Second), []string{"node expired at"}},
		{ends.Authority.Add(-73 * time.Hour), []string{"authority expires in 3 days", "node expired at"}},
	} {
		got := id.Problems(tt.now)
		if len(got) != len(tt.want) {
			t.Fatalf("Problems(%v) = %v, want %q", tt.now, got, tt.want)
		}
		for i, want := range tt.want {
			if !strings.Contains(got[i].What, want) {
				t.Errorf("Problems(%v) has %q, want %q", tt.now, got[i].What, want)
			}
		}
	}
}
