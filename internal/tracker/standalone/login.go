package standalone

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal/relay"
)

// A RefusedError means that a server will not admit the tracker until an operator acts.
type RefusedError struct {
	Server string
	Cause  *pgconn.PgError
	Remedy string
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("%s does not admit the tracker: %s", e.Server, e.Cause.Message)
}

const (
	loginTimeout = 5 * time.Second
	renewEvery   = 2 * time.Second
)

// CheckLogins returns a *RefusedError if all servers refuse the tracker. Otherwise it logs those that do.
func CheckLogins(ctx context.Context, cfg Config) error {
	refused := refusals(ctx, cfg.Source)
	if len(refused) > 0 && len(refused) == len(cfg.Source) {
		return refused[0]
	}
	logRefusals(ctx, cfg, refused)
	return nil
}

// watchLogins gives the relay new passwords while it has no source, and logs each new refusal.
func watchLogins(ctx context.Context, cfg Config, r *relay.Relay) {
	var logged []*RefusedError
	wait.Every(ctx, renewEvery, func() {
		if s := r.Status(); s.Connected || time.Since(s.Since) < renewEvery/2 {
			return
		}
		if cfg.Renew != nil {
			samePassword := func(a, b *pgconn.Config) bool { return a.Password == b.Password }
			if source, err := cfg.Renew(); err == nil && !slices.EqualFunc(source, cfg.Source, samePassword) && r.SetSource(source) == nil {
				cfg.Source = source
			}
		}
		refused := refusals(ctx, cfg.Source)
		if !slices.EqualFunc(refused, logged, func(a, b *RefusedError) bool { return a.Error() == b.Error() }) {
			logRefusals(ctx, cfg, refused)
		}
		logged = refused
	})
}

func logRefusals(ctx context.Context, cfg Config, refused []*RefusedError) {
	for _, e := range refused {
		cfg.Log.WarnContext(ctx, "a server does not admit the tracker", "node", e.Server, "error", e.Cause.Message, "remedy", e.Remedy)
	}
}

// refusals logs in at each server. One that does not answer is not in the result.
func refusals(ctx context.Context, source []*pgconn.Config) []*RefusedError {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	refused := make([]*RefusedError, len(source))
	var asking sync.WaitGroup
	for i, server := range source {
		asking.Go(func() {
			client, err := replication.Connect(ctx, server)
			if err == nil {
				client.Close() //nolint:errcheck // the login was all
			} else if cause, ok := errors.AsType[*pgconn.PgError](err); ok && remedyFor(cause) != "" {
				refused[i] = &RefusedError{relay.Address(server), cause, remedyFor(cause)}
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(refused, func(e *RefusedError) bool { return e == nil })
}

// remedyFor returns "" if the refusal may end by itself. The codes are those of auth_failed and ClientAuthentication in auth.c, of
// InitPostgres in postinit.c, and of InitProcess in proc.c. PgBouncer has 08P01 for all its refusals.
func remedyFor(e *pgconn.PgError) string {
	const inClouds = ". Most cloud services do not allow that: use catch_up instead of a tracker"
	switch {
	case e.Code == "28P01":
		return "put the password into PGPASSWORD, or into the password file as *:*:replication:USER:PASSWORD"
	case e.Code == "28000":
		return "check the user and sslmode, and add a line for the database replication to pg_hba.conf" + inClouds
	case e.Code == "42501":
		return "give the user the attribute REPLICATION" + inClouds
	case e.Code == "53300" && strings.Contains(e.Message, "max_wal_senders (currently 0)"):
		return "raise max_wal_senders"
	case e.Code == "08P01" && strings.Contains(e.Message, "replication"):
		return "name the servers themselves, not a pooler"
	default:
		return ""
	}
}
