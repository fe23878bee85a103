package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// Times between two tests of the logins, after a success and after a failure. A change of the local
// roles or configuration files starts a test at once.
const (
	loginInterval = 30 * time.Second
	loginRetry    = 3 * time.Second
)

// loginLimit is the time limit of one login.
const loginLimit = 2 * time.Second

// codePassword is the code of the problem that a password does not work.
const codePassword = "wrong_password"

// watchLogins tests periodically whether this node can log in to the servers that it may have to
// follow. A connection that is open continues after a change of the password or of pg_hba.conf, so
// nothing else fails before the next change of the primary.
func (ck *checks) watchLogins(ctx context.Context) {
	var last, every time.Duration
	tested := "" // configCondition.version at the last test
	for wait.For(ctx, wait.Next(checkupInterval)) == nil {
		version, known := ck.latest().config.version, ck.host.current().process.known
		if !known || (version == tested && ck.clock()-last < every) {
			continue
		}
		last, every, tested = ck.clock(), loginInterval, version
		if len(ck.checkLogins(ctx)) > 0 {
			every = loginRetry
		}
	}
}

// checkLogins tests the logins, and records and returns their problems. A standby logs in to the
// primary, and a primary to all standbys. Each also tests its password at its own server.
func (ck *checks) checkLogins(ctx context.Context) []topology.Problem {
	if ck.cfg.State == nil {
		return nil
	}
	s := ck.cfg.State()
	var problems []topology.Problem
	for _, m := range s.Members {
		own := m.Name == ck.cfg.Name
		hasServer := !m.Witness && m.Postgres != ""
		eitherIsPrimary := m.Name == s.Primary || ck.cfg.Name == s.Primary
		if !hasServer || (!own && !eitherIsPrimary) {
			continue
		}
		user, refused := ck.refusedLogin(ctx, m)
		if refused != nil && refused.Code == "28P01" { // invalid_password; all servers have the same roles
			problems = []topology.Problem{{
				Code: codePassword, What: fmt.Sprintf("the password with which its companion logs in as %s does not work at %s", user, m.Name),
				Fix: "give the role its previous password again; or write the new one into the password file of every node (pgpass in the state directory, or $PGPASSFILE), and restart the companions",
			}}
			break
		}
		if refused != nil && !own { // pg_hba.conf needs no line for the node's own address
			problems = append(problems, topology.Problem{
				Code: "login_refused", What: fmt.Sprintf("its companion cannot log in at %s: %s", m.Name, refused.Message),
				Fix: fmt.Sprintf("correct the role %s, or admit it to replication and to the database postgres in pg_hba.conf of %s and reload", user, m.Name),
			})
		}
	}
	ck.change(func(c *condition) bool {
		news := !slices.Equal(problems, c.logins)
		if news {
			c.logins = problems
		}
		return news
	})
	return problems
}

// refusedLogin logs in to a member's server as the walreceiver and pg_rewind do. It returns the role
// and the server's refusal. A server that is away or full refuses nothing.
func (ck *checks) refusedLogin(ctx context.Context, m failover.Member) (user string, refused *pgconn.PgError) {
	ctx, cancel := context.WithTimeoutCause(ctx, loginLimit, errSilent)
	defer cancel()
	cfg, err := ck.cfg.PeerConn(m, false)
	if err != nil {
		return "", nil // following the member fails with this error
	}
	for _, replication := range []string{"true", "false"} {
		cfg := cfg.Copy()
		cfg.RuntimeParams["replication"] = replication
		conn, err := pgconn.ConnectConfig(ctx, cfg)
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && (strings.HasPrefix(refused.Code, "28") || refused.Code == "42501") {
			return cfg.User, refused
		}
		if err != nil && strings.Contains(err.Error(), "require_auth check failed") { // pgconn has no type for this error
			return cfg.User, &pgconn.PgError{Message: "the server asks for the password with another method than scram-sha-256"}
		}
		if err != nil {
			break
		}
		conn.Close(ctx) //nolint:errcheck // nothing was sent
	}
	return cfg.User, nil
}

// checkReturn returns an error if the primary could not come back as a standby after a switchover,
// because its password does not work.
func (ck *checks) checkReturn(ctx context.Context) error {
	for _, p := range ck.checkLogins(ctx) {
		if p.Code == codePassword {
			return fmt.Errorf("it could not follow the next primary: %s: %s", p.What, p.Fix)
		}
	}
	return nil
}
