package heliospgx_test

import (
	"context"
	"reflect"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A treatment says what NewWithConfig does with a field.
type treatment string

const (
	forLogin treatment = "pgx uses it while it connects, and gets it unchanged"
	honoured treatment = "the driver does with it what pgx does"
	harmless treatment = "statements ignore it"
)

// treatments has all fields of pgxpool.Config, pgx.ConnConfig and pgconn.Config. docs/driver/pgx.md lists the harmless ones.
var treatments = map[treatment][]string{
	forLogin: {
		"Database", "User", "Password", "ConnectTimeout", "DialFunc", "LookupFunc", "KerberosSrvName", "KerberosSpn", "SSLNegotiation", "SSLCertMode",
		"AfterNetConnect", "OAuthTokenProvider", "MinProtocolVersion", "MaxProtocolVersion", "ChannelBinding", "RequireAuth",
	},
	honoured: {
		"Host", "Port", "TLSConfig", "Fallbacks", "RuntimeParams", "ValidateConnect", "AfterConnect", "OnNotice", "OnNotification", "OnPgError",
		"MaxProtocolMessageBodyLen", "Config", "Tracer", "StatementCacheCapacity", "DefaultQueryExecMode",
		"ConnConfig", "BeforeConnect", "BeforeAcquire", "PrepareConn", "AfterRelease", "BeforeClose", "MaxConnLifetime", "MaxConnLifetimeJitter",
		"MaxConnIdleTime", "MaxConns", "MinConns", "MinIdleConns", "HealthCheckPeriod",
	},
	harmless: {
		"ShouldPing", "PingTimeout", // the driver looks at the socket instead
		"BuildFrontend", "BuildContextWatcherHandler", // it speaks the protocol and cancels statements by itself
		"DescriptionCacheCapacity", // it keeps no descriptions
	},
}

func TestEachFieldOfPgxHasATreatment(t *testing.T) {
	treated := map[string]bool{}
	for _, names := range treatments {
		for _, name := range names {
			treated[name] = true
		}
	}
	for _, config := range []reflect.Type{reflect.TypeFor[pgxpool.Config](), reflect.TypeFor[pgx.ConnConfig](), reflect.TypeFor[pgconn.Config]()} {
		for field := range config.Fields() {
			if field.IsExported() && !treated[field.Name] {
				t.Errorf("%s.%s is new: honour it, refuse it by name, or list it as harmless", config, field.Name)
			}
		}
	}
}

func TestEachLoginGetsItsFieldsUnchanged(t *testing.T) {
	play(t, 2, func(s *stage) {
		config := s.parse(bothNodes)
		given := reflect.ValueOf(&config.ConnConfig.Config).Elem()
		for _, name := range treatments[forLogin] {
			switch field := given.FieldByName(name); {
			case field.Kind() == reflect.String:
				field.SetString("changed")
			case field.Kind() != reflect.Func:
				field.SetInt(7e9)
			case field.IsNil():
				field.Set(reflect.MakeFunc(field.Type(), nil))
			}
		}
		var logins sync.Map
		config.BeforeConnect = func(_ context.Context, login *pgx.ConnConfig) error {
			logins.Store(login.Host, reflect.ValueOf(login.Config))
			return context.Canceled
		}
		pool := s.configured(config)
		defer pool.Close()
		pool.Ping(s.Context())
		for _, host := range []string{"n1", "n2"} {
			login, _ := logins.Load(host)
			for _, name := range treatments[forLogin] {
				got, want := login.(reflect.Value).FieldByName(name), given.FieldByName(name)
				if same := got.Kind() == reflect.Func && got.Pointer() == want.Pointer(); !same && (got.Kind() == reflect.Func || !got.Equal(want)) {
					s.Errorf("a login to %s has another %s", host, name)
				}
			}
		}
	})
}
