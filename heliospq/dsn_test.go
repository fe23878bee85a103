package heliospq

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/lib/pq"
)

// clearEnvironment removes the variables that a connection string falls back on.
func clearEnvironment(t testing.TB) {
	t.Helper()
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "PG") || strings.HasPrefix(name, "HELIOS_DRIVER") {
			t.Setenv(name, "") // restores it after the test
			os.Unsetenv(name)
		}
	}
	t.Setenv("HOME", t.TempDir())
}

// facts returns what s says, each as key=value.
func (s *settings) facts() map[string]bool {
	c := s.config
	var hosts []string
	for _, h := range c.Hosts {
		hosts = append(hosts, h.String())
	}
	all := map[string]bool{}
	for key, value := range map[string]any{
		"hosts": strings.Join(hosts, ","), "user": c.User, "password": c.Password, "dbname": c.Database, "consistency": c.Consistency,
		"pool_max_conns": c.PoolMaxConns, "binary": s.binaryParameters, "options": len(s.options), "root": c.Params["sslrootcert"], "cert": c.Params["sslcert"],
	} {
		all[fmt.Sprint(key, "=", value)] = true
	}
	for key, value := range c.Params {
		all[key+"="+value] = true
	}
	return all
}

func TestDSNHasTheKeysAndDefaultsOfLibPQ(t *testing.T) {
	for name, tc := range map[string]struct {
		dsn  string
		env  []string
		want []string
	}{
		"defaults":                 {dsn: "", want: []string{"hosts=localhost:5432", "sslmode=require", "consistency=global", "datestyle=ISO, MDY", "client_encoding=UTF8"}},
		"keywords":                 {dsn: `host = a port=1 user=u password='p \' \\' database=d`, want: []string{"hosts=a:1", "user=u", `password=p ' \`, "dbname=d"}},
		"URL":                      {dsn: "postgresql://u:p%40%2F@a:1/d?sslmode=disable&application_name=x+y", want: []string{"hosts=a:1", "password=p@/", "dbname=d", "sslmode=disable", "application_name=x y"}},
		"@ in a password":          {dsn: "postgres://u:p%40q@a/d", want: []string{"password=p@q", "hosts=a:5432"}},
		"hosts with ports":         {dsn: "postgres://a:1,b,[::1]:3/d", want: []string{"hosts=a:1,b:5432,[::1]:3"}},
		"first host without port":  {dsn: "helios://a,b:2,c:3/d", want: []string{"hosts=a:5432,b:2,c:3"}},
		"one port for all":         {dsn: "postgres://a,b:2/d", want: []string{"hosts=a:2,b:2"}},
		"lists":                    {dsn: "host=a,b port=1,2", want: []string{"hosts=a:1,b:2"}},
		"socket":                   {dsn: "postgres:///d?host=/run/pg", want: []string{"sslmode=disable", "dbname=d"}},
		"hostaddr":                 {dsn: "hostaddr=127.0.0.2", want: []string{"hosts=127.0.0.2:5432"}},
		"environment":              {dsn: "user=u", env: []string{"PGHOST=e", "PGPORT=7", "PGUSER=other", "PGSSLMODE=disable"}, want: []string{"hosts=e:7", "user=u", "sslmode=disable"}},
		"keys of lib/pq":           {dsn: "binary_parameters=yes disable_prepared_binary_result=yes fallback_application_name=f connect_timeout=3", want: []string{"binary=true", "application_name=f", "connect_timeout=3"}},
		"parameters of the server": {dsn: "TimeZone=Asia/Tokyo search_path='' app.tenant=1", want: []string{"timezone=Asia/Tokyo", "search_path=", "app.tenant=1"}},
		"missing files":            {dsn: "sslrootcert=missing.crt sslcert=missing.crt sslkey=missing.key", want: []string{"root=", "cert="}},
		"version of TLS":           {dsn: "ssl_min_protocol_version=TLSv1.3", want: []string{"options=1"}},
		"keys of helios":           {dsn: "consistency=session pool_max_conns=3", want: []string{"consistency=session", "pool_max_conns=3"}},
		"level of the environment": {dsn: "", env: []string{"HELIOS_DRIVER_DEFAULTS=consistency=strong"}, want: []string{"consistency=strong"}},
		"only standbys":            {dsn: "target_session_attrs=standby", want: []string{"consistency=session"}},
	} {
		t.Run(name, func(t *testing.T) {
			clearEnvironment(t)
			for _, entry := range tc.env {
				name, value, _ := strings.Cut(entry, "=")
				t.Setenv(name, value)
			}
			s, err := parseDSN(tc.dsn)
			if err != nil {
				t.Fatalf("parseDSN(%q): %v", tc.dsn, err)
			}
			for _, want := range tc.want {
				if !s.facts()[want] {
					t.Errorf("parseDSN(%q) = %v, want %s", tc.dsn, s.facts(), want)
				}
			}
		})
	}
}

func TestErrorsOfTheDSNNameTheCauseAndNoPassword(t *testing.T) {
	clearEnvironment(t)
	for name, tc := range map[string]struct{ dsn, want string }{
		"space in a password":   {"password=top s3cret host=a", "single quotes"},
		"open quote":            {"password='s3cret", "unterminated"},
		"slash in a password":   {"postgres://u:s3cret/x@a/d", "percent-encode"},
		"question mark":         {"postgres://u:s3cret?x@a/d", "percent-encode"},
		"number sign":           {"postgres://u:s3cret#x@a/d", "percent-encode"},
		"percent sign":          {"postgres://u:s3cret%zz@a/d", "percent-encode"},
		"no host":               {"postgres://u:s3cret", "percent-encode"},
		"other scheme":          {"postgress://u:s3cret@a/d?sslmode=disable", "postgres://"},
		"number of ports":       {"host=a,b,c port=1,2 password=s3cret", "2 port numbers to 3 hosts"},
		"sslmode":               {"postgres://u:s3cret@a/d?sslmode=maybe", "sslmode"},
		"level":                 {"postgres://u:s3cret@a/d?consistency=some", "consistency"},
		"inline key":            {"sslinline=true sslcert=x sslkey=s3cret", "sslcert and sslkey"},
		"inline root":           {"sslinline=true sslrootcert=x password=s3cret", "PEM"},
		"missing root to check": {"sslmode=verify-full sslrootcert=missing.crt password=s3cret", "missing.crt"},
	} {
		t.Run(name, func(t *testing.T) {
			db, err := Open(tc.dsn)
			if err == nil {
				db.Close()
			}
			if err == nil || !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "s3cret") {
				t.Errorf("Open(%q) = %v, want an error with %q and without the password", tc.dsn, err, tc.want)
			}
		})
	}
}

// FuzzDSN puts a password into connection strings, correctly and as it is. No text is used to connect.
func FuzzDSN(f *testing.F) {
	for _, seed := range []string{"", "a b", `'\`, "/@", "?a=b", "#", "%zz", ",:", "é", "@[::1]"} {
		f.Add(seed)
	}
	clearEnvironment(f)
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "ssl") || strings.Contains(text, "service") || strings.Contains(text, "file") {
			t.Skip("such keys name files")
		}
		const secret = "s3cret"
		password := secret + text
		for _, raw := range []string{"postgres://u:" + password + "@a/d", "password=" + password, "x://u:" + password + "@a/d?b=c"} {
			if _, err := parseDSN(raw); err != nil && strings.Contains(err.Error(), secret) && !strings.Contains(text, secret) {
				t.Errorf("parseDSN(%q): the error has the password: %v", raw, err)
			}
		}
		escaped := "postgres://" + url.UserPassword("u", password).String() + "@a:1/d"
		want, err := pq.NewConfig(escaped)
		if err != nil || strings.Contains(text, "\x00") { // the protocol has no such password
			return
		}
		if got, err := parseDSN(escaped); err != nil || got.config.Password != want.Password {
			t.Errorf("parseDSN(%q) = %+v, %v, want the password %q", escaped, got, err, want.Password)
		}
	})
}
