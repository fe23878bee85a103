package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/heliosdb/helios/topology"
)

// ExpiresSoon is the time before the end of a certificate from which operators are warned. deploy/alerts.yml has the same limit.
const ExpiresSoon = 30 * 24 * time.Hour

// An Expiry says until when others accept a process.
type Expiry struct {
	Own       time.Time // end of the process's certificate
	Authority time.Time // first end among the authorities that it depends on; zero if the files have none of them
}

// expiryOf follows a certificate through its intermediate authorities to a root. ca.crt may have more roots. Those that
// have not signed the chain do not count. Of several versions of a root, the one that ends last counts.
func expiryOf(pair *tls.Certificate, roots []*x509.Certificate) Expiry {
	e := Expiry{Own: pair.Leaf.NotAfter}
	dependOn := func(end time.Time) {
		if e.Authority.IsZero() || end.Before(e.Authority) {
			e.Authority = end
		}
	}
	for n, der := range pair.Certificate {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			break // handshakes report it
		}
		if n > 0 {
			dependOn(cert.NotAfter)
		}
		var last time.Time
		for _, root := range roots {
			if root.NotAfter.After(last) && cert.CheckSignatureFrom(root) == nil {
				last = root.NotAfter
			}
		}
		if !last.IsZero() {
			dependOn(last)
			break
		}
	}
	return e
}

// Expiry returns the ends of the newest certificates. It first reloads changed files.
func (i *Identity) Expiry() Expiry { return i.latest().expiry }

// Problems returns a problem for each certificate that has expired at the time now, or does so within [ExpiresSoon].
// It uses the files as they were last loaded, and so never waits for a disk. i may be nil.
func (i *Identity) Problems(now time.Time) (problems []topology.Problem) {
	if i == nil {
		return nil
	}
	check := func(kind string, end time.Time, fix string) {
		if !end.IsZero() && end.Sub(now) < ExpiresSoon {
			problems = append(problems, topology.Problem{Code: "certificate", What: Ending(kind, end, now), Fix: fix})
		}
	}
	e := i.current.Load().expiry
	check(KindAuthority, e.Authority, "replace ca.crt; where ca.key is, helios cert renew --dir CA makes the new one, which all nodes and clients need; no restart is needed")
	check(KindNode, e.Own, "replace node.crt and node.key; where ca.key is, helios cert renew --dir CA DIR makes the new ones; no restart is needed")
	return problems
}

// Ending describes the end of a certificate of that kind. The text changes only once a day, because each change of a
// problem is sent to all drivers.
func Ending(kind string, end, now time.Time) string {
	at := end.UTC().Format(time.RFC3339)
	switch days := int(end.Sub(now) / (24 * time.Hour)); {
	case now.After(end):
		return fmt.Sprintf("the certificate of the %s expired at %s", kind, at)
	case days < 2:
		return fmt.Sprintf("the certificate of the %s expires in less than %d hours, at %s", kind, 24*(days+1), at)
	default:
		return fmt.Sprintf("the certificate of the %s expires in %d days, at %s", kind, days, at)
	}
}
