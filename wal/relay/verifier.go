package relay

import (
	"errors"
	"strings"

	"github.com/heliosdb/helios/internal/relay/replication"
)

// A Verifier checks the password of one of [Config.Users] by SCRAM-SHA-256. It does not
// contain the password. String returns the form that PostgreSQL stores in
// pg_authid.rolpassword; keep that secret too.
type Verifier = replication.Verifier

// NewVerifier returns the verifier for a password. It also accepts a SCRAM-SHA-256 verifier instead
// of a password, like PostgreSQL's ALTER ROLE … PASSWORD, and uses it as it is. An MD5 hash is
// refused, because the relay supports SCRAM-SHA-256 only.
//
//	v, err := relay.NewVerifier("secret")
//	…
//	cfg.Users = map[string]relay.Verifier{"replicator": v}
func NewVerifier(secret string) (Verifier, error) {
	switch {
	case strings.HasPrefix(secret, "SCRAM-SHA-256$"):
		return replication.ParseVerifier(secret)
	case len(secret) == len("md5")+32 && strings.HasPrefix(secret, "md5"):
		return Verifier{}, errors.New("relay: the password is an MD5 hash: use the password itself or a SCRAM-SHA-256 verifier")
	default:
		return replication.NewVerifier(secret)
	}
}
