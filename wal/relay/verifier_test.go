package relay_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/testkit/memnet"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal/relay"
)

func TestSubscriberLogsInWithPassword(t *testing.T) {
	plain, err := relay.NewVerifier("secret")
	must.OK(t, err)
	stored, err := relay.NewVerifier(plain.String())
	must.OK(t, err)
	users := map[string]relay.Verifier{"plain": plain, "stored": stored}
	for name, tt := range map[string]struct{ user, password, code string }{
		"right password":                      {"plain", "secret", "57P03"}, // the login has succeeded; the relay has no source yet
		"right password of a stored verifier": {"stored", "secret", "57P03"},
		"wrong password":                      {"plain", "guess", "28P01"},
		"unknown user":                        {"other", "secret", "28P01"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				err := logIn(t, relay.Config{SourceLater: true, Users: users, Log: slog.New(slog.DiscardHandler)}, tt.user, tt.password)
				refused, ok := errors.AsType[*pgconn.PgError](err)
				if !ok || refused.Code != tt.code {
					t.Errorf("login of %s with password %q: %v, want SQLSTATE %s", tt.user, tt.password, err, tt.code)
				}
			})
		})
	}
}

func TestNewVerifierRefusesWhatIsNeitherPasswordNorSCRAM(t *testing.T) {
	for name, secret := range map[string]string{
		"empty password":     "",
		"MD5 hash":           "md5" + strings.Repeat("0", 32),
		"malformed verifier": "SCRAM-SHA-256$4096:c2FsdA==$",
	} {
		if v, err := relay.NewVerifier(secret); err == nil {
			t.Errorf("NewVerifier(%s) = %s, want an error", name, v)
		}
	}
}

// logIn starts a relay, connects to it in memory as a standby does, and returns the error.
func logIn(t *testing.T, cfg relay.Config, user, password string) error {
	t.Helper()
	r, err := relay.New(cfg)
	must.OK(t, err)
	mem := memnet.New()
	l := mem.Listen("127.0.0.1:5432")
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- r.Run(ctx, l) }()
	defer func() {
		stop()
		<-done
	}()
	client, err := pgconn.ParseConfig("host=127.0.0.1 port=5432 sslmode=disable replication=true")
	must.OK(t, err)
	client.User, client.Password = user, password
	client.DialFunc = mem.DialContext
	conn, err := pgconn.ConnectConfig(ctx, client)
	if err == nil {
		err = conn.Close(ctx)
	}
	return err
}
