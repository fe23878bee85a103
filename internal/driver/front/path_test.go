package front_test

import (
	"crypto/tls"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/front"
)

func TestPathTellsWhatIsInFrontOfAServer(t *testing.T) {
	const started = 1000
	direct := front.Answer{PID: loginPID, Addr: dialled, Started: started}
	pooled := front.Answer{PID: loginPID + 1, Addr: dialled, Started: started}
	bouncer := func(mode, prepared string) map[string]string {
		return map[string]string{"pgbouncer.version": "1.26", "pgbouncer.pool_mode": mode, "pgbouncer.max_prepared_statements": prepared}
	}
	for name, tt := range map[string]struct {
		answer     front.Answer
		parameters map[string]string
		stated     front.Mode
		want       front.Path
	}{
		"nothing":                      {answer: direct, want: front.Path{Direct: true}},
		"nothing, with pooler=session": {answer: direct, stated: front.Session, want: front.Path{Direct: true}},
		"the address in IPv6":          {answer: front.Answer{PID: loginPID, Addr: "[::ffff:10.0.0.1]:5432"}, want: front.Path{Direct: true}},
		"no answer":                    {want: front.Path{Direct: true}},
		"balancer on another host":     {answer: front.Answer{PID: loginPID, Addr: "10.0.0.9:5432", Started: started}, want: front.Path{Started: started}},
		"balancer on another port":     {answer: front.Answer{PID: loginPID, Addr: "10.0.0.1:5433", Started: started}, want: front.Path{Started: started}},
		"silent pooler":                {answer: pooled, want: front.Path{Pooler: front.Pooler{Found: true, Shares: true, Assumed: true, Unnamed: true}}},
		"silent pooler, with pooler=session": {
			answer: pooled, stated: front.Session, want: front.Path{Started: started, Pooler: front.Pooler{Found: true}},
		},
		"hidden pooler, with pooler=transaction": {
			answer: direct, stated: front.Transaction, want: front.Path{Pooler: front.Pooler{Found: true, Shares: true, Unnamed: true}},
		},
		"PgBouncer in session mode": {
			answer: pooled, parameters: bouncer("session", "0"), want: front.Path{Started: started, Pooler: front.Pooler{Found: true, Version: "1.26"}},
		},
		"PgBouncer in transaction mode, although pooler=session": {
			answer: pooled, parameters: bouncer("transaction", "200"), stated: front.Session,
			want: front.Path{Pooler: front.Pooler{Found: true, Shares: true, Version: "1.26"}},
		},
		"PgBouncer without prepared statements": {
			answer: pooled, parameters: bouncer("transaction", "0"),
			want: front.Path{Pooler: front.Pooler{Found: true, Shares: true, Unnamed: true, Version: "1.26"}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			config := configFor(t, server{parameters: tt.parameters})
			trail := front.Follow(&config.Config)
			got := trail.Path(connect(t, config).PgConn(), tt.answer, tt.stated)
			tt.want.Addr = dialled
			if got != tt.want {
				t.Errorf("Path() = %#v, want %#v", got, tt.want)
			}
			if trail.Records() != 2 {
				t.Errorf("Records() = %d, want 2", trail.Records())
			}
		})
	}
}

func TestAskReadsTheIdentityOfTheServer(t *testing.T) {
	for name, tt := range map[string]struct {
		row   []string
		want  front.Answer
		fails bool
	}{
		"IPv4":            {row: []string{"7", "10.0.0.1", "5432", "1000"}, want: front.Answer{PID: 7, Addr: dialled, Started: 1000}},
		"IPv6":            {row: []string{"7", "::1", "5432", "1000"}, want: front.Answer{PID: 7, Addr: "[::1]:5432", Started: 1000}},
		"Unix socket":     {row: []string{"7", "", "", "1000"}, want: front.Answer{PID: 7, Started: 1000}},
		"too few columns": {row: []string{"7"}, fails: true},
		"no process ID":   {row: []string{"", "", "", "1000"}, fails: true},
		"no start time":   {row: []string{"7", "", "", "soon"}, fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := front.Ask(t.Context(), connect(t, configFor(t, server{row: tt.row})).PgConn())
			if (err != nil) != tt.fails || (err == nil && got != tt.want) {
				t.Errorf("Ask() = %+v, %v, want %+v, or an error: %v", got, err, tt.want, tt.fails)
			}
		})
	}
}

func TestSteerConnectsUntilItReachesTheServer(t *testing.T) {
	startedAt := func(at string) server { return server{row: []string{"7", "", "", at}} }
	for name, tt := range map[string]struct {
		started       int64
		tries, strays int
		want          error
	}{
		"any server":       {0, 3, 0, nil},
		"the first server": {1, 3, 0, nil},
		"the last try":     {3, 3, 2, nil},
		"too few tries":    {3, 2, 2, front.ErrOtherServer},
	} {
		t.Run(name, func(t *testing.T) {
			config, strays := configFor(t, startedAt("1"), startedAt("2"), startedAt("3")), 0
			path := front.Path{Addr: dialled, Started: tt.started}
			path.Steer(&config.Config, tt.tries, func() { strays++ })
			if _, err := pgx.ConnectConfig(t.Context(), config); !errors.Is(err, tt.want) || strays != tt.strays {
				t.Errorf("Connect() = %v after %d other servers, want %v after %d", err, strays, tt.want, tt.strays)
			}
		})
	}
}

func TestSteerKeepsTheEncryptionOfThePath(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		config := &pgconn.Config{TLSConfig: new(tls.Config), Fallbacks: []*pgconn.FallbackConfig{{}}} // sslmode=prefer
		path := front.Path{Addr: dialled, Started: 1, TLS: encrypted}
		path.Steer(config, 2, func() {})
		if first, second := config.TLSConfig != nil, config.Fallbacks[0].TLSConfig != nil; first != encrypted || second != encrypted {
			t.Errorf("path with TLS %v: the attempts have TLS %v and %v", encrypted, first, second)
		}
	}
}

func TestWithoutTLSKeepsTLSThatIsRequired(t *testing.T) {
	secure := new(tls.Config)
	for mode, tt := range map[string]struct {
		config pgconn.Config
		want   *tls.Config
	}{
		"disable": {pgconn.Config{}, nil},
		"allow":   {pgconn.Config{Fallbacks: []*pgconn.FallbackConfig{{TLSConfig: secure}}}, nil},
		"prefer":  {pgconn.Config{TLSConfig: secure, Fallbacks: []*pgconn.FallbackConfig{{}}}, nil},
		"require": {pgconn.Config{TLSConfig: secure}, secure},
	} {
		front.WithoutTLS(&tt.config)
		if tt.config.TLSConfig != tt.want || len(tt.config.Fallbacks) != 0 {
			t.Errorf("sslmode=%s: TLS %v and %d further attempts, want %v and none", mode, tt.config.TLSConfig != nil, len(tt.config.Fallbacks), tt.want != nil)
		}
	}
}
