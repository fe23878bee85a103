package relay

import (
	"context"
	"errors"
	"net"

	"github.com/heliosdb/helios/internal/relay/replication"
)

// newServer returns the server that handles the login of subscribers.
func (r *Relay) newServer() *replication.Server {
	return &replication.Server{
		TLS:          r.cfg.TLS,
		Authenticate: r.authenticate,
		Verifier: func(user string) (replication.Verifier, bool) {
			v, ok := (*r.users.Load())[user]
			return v, ok
		},
		Admit:      r.admit,
		Parameters: func() map[string]string { return r.branch.Load().parameters() },
	}
}

// SetUsers replaces Config.Users. Connected subscribers stay connected. The last user
// cannot be removed, because the relay would then trust every client on this machine.
func (r *Relay) SetUsers(users map[string]Verifier) error {
	if len(users) == 0 && len(*r.users.Load()) > 0 {
		return errors.New("relay: no users: the relay would trust every client on this machine")
	}
	r.users.Store(&users)
	return nil
}

// authenticate returns how a subscriber must prove its identity.
func (r *Relay) authenticate(s replication.Startup) replication.Method {
	users := *r.users.Load()
	_, known := users[s.User]
	switch certificates := r.cfg.TLS != nil && r.cfg.TLS.ClientCAs != nil; {
	case r.cfg.RequireTLS && !s.TLS:
		return replication.Reject
	case certificates && s.TLS && !known:
		return replication.Certificate
	case len(users) > 0:
		return replication.Password
	case !certificates && (r.cfg.TrustAll || isLocal(s.RemoteAddr)):
		return replication.Trust
	default:
		return replication.Reject
	}
}

// isLocal reports whether a client is on this machine. The address of a client on a Unix socket
// has no host and port.
func isLocal(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return addr == "" || addr[0] == '/' || addr[0] == '@'
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

// admit refuses a subscriber that cannot be served. It is called during the login. If the login
// fails, libpq tries the next host of primary_conninfo; after the login it does not.
func (r *Relay) admit(ctx context.Context, _ replication.Startup) error {
	r.mu.Lock()
	orphaned, closed := r.orphaned, r.closed
	r.mu.Unlock()
	switch {
	case closed:
		return errShutdown
	case orphaned:
		return errOrphaned
	}
	if _, err := r.knownBranch(ctx, headWait); err != nil {
		return &replication.Error{Code: "57P03", Message: "the relay is starting up", Detail: "There is " + err.Error() + "."}
	}
	return nil
}
