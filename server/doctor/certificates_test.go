package doctor

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestTheEndOfACertificateIsFoundOnce(t *testing.T) {
	tier.Quick(t)
	for _, tt := range []struct{ name, reported, local, owner, want string }{
		{"the node's own", certs.KindNode, certs.KindNode, "n2", "risk certificate n2"},
		{"the authority", certs.KindAuthority, certs.KindAuthority, "root", "risk certificate n2"},
		{"another node with the same end", certs.KindNode, certs.KindNode, "n3", "risk certificate n2; risk certificate"},
		{"a client with the same end", certs.KindNode, certs.KindClient, "ops", "risk certificate n2; risk certificate"},
	} {
		p := healthyPicture()
		end := p.Now.Add(72 * time.Hour)
		p.report(1, "up", "certificate", certs.Ending(tt.reported, end, p.Now))
		p.Local.Certs = []certs.Info{{File: "/tls/some.crt", Kind: tt.local, Name: tt.owner, NotAfter: end}}
		if got := outline(p.diagnose()); got != tt.want {
			t.Errorf("%s: findings = %q, want %q", tt.name, got, tt.want)
		}
	}
}
