package relay

import (
	"crypto/tls"
	"crypto/x509"
	"testing"

	"github.com/heliosdb/helios/internal/relay/replication"
)

func TestAuthenticationMethod(t *testing.T) {
	users := map[string]replication.Verifier{"known": {}}
	certificates := &tls.Config{ClientCAs: x509.NewCertPool()} //nolint:gosec // not used for connections
	const here, there = "127.0.0.1:4711", "10.0.0.7:4711"
	for name, tt := range map[string]struct {
		cfg  Config
		who  replication.Startup
		want replication.Method
	}{
		"no users, local":                   {Config{}, replication.Startup{RemoteAddr: here}, replication.Trust},
		"no users, remote":                  {Config{}, replication.Startup{RemoteAddr: there}, replication.Reject},
		"TrustAll, remote":                  {Config{TrustAll: true}, replication.Startup{RemoteAddr: there}, replication.Trust},
		"TrustAll with users":               {Config{TrustAll: true, Users: users}, replication.Startup{RemoteAddr: there}, replication.Password},
		"TrustAll with client certificates": {Config{TrustAll: true, TLS: certificates}, replication.Startup{RemoteAddr: there}, replication.Reject},
		"client certificate":                {Config{TLS: certificates}, replication.Startup{RemoteAddr: there, TLS: true}, replication.Certificate},
		"no TLS, but it is required":        {Config{TLS: certificates, RequireTLS: true}, replication.Startup{RemoteAddr: here}, replication.Reject},
	} {
		t.Run(name, func(t *testing.T) {
			r := &Relay{cfg: tt.cfg}
			r.users.Store(&tt.cfg.Users)
			if got := r.authenticate(tt.who); got != tt.want {
				t.Errorf("authenticate(%+v) = %v, want %v", tt.who, got, tt.want)
			}
		})
	}
}
