package dsn

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
)

// testParser knows some of the keys that helios adds.
var testParser = NewParser([]string{"consistency", "lsn", "pool_max_conns", "zone", "zones"})

// clearEnv hides the environment variables that name hosts.
func clearEnv(tb testing.TB) {
	tb.Helper()
	tb.Setenv("PGHOST", "")
	tb.Setenv("PGSERVICE", "")
}

func TestParseFollowsLibpq(t *testing.T) {
	clearEnv(t)
	shop := Pairs{"host": "h1", "user": "app", "password": "p@ss", "database": "shop"}
	for name, tt := range map[string]struct {
		text string
		want Pairs
	}{
		"url":                            {"helios://app:p%40ss@h1/shop", shop},
		"url, postgres":                  {"postgres://app:p%40ss@h1/shop", shop},
		"url, postgresql":                {"postgresql://app:p%40ss@h1/shop", shop},
		"url, name of ent's driver":      {"postgres-helios://app:p%40ss@h1/shop", shop},
		"url, several hosts":             {"helios://h1:5432,h2,[::1]:5433", Pairs{"host": "h1,h2,::1", "port": "5432,,5433"}},
		"url, IPv6 with zone":            {"helios://[fe80::1%25eth0]", Pairs{"host": "fe80::1%eth0"}},
		"url, no path but a query":       {"helios://h1?dbname=shop&user=app&password=p%40ss", shop},
		"url, query overrides path":      {"helios://h1/other?database=shop&user=app&password=p@ss", shop},
		"url, plus is not a space":       {"helios://h1/a+b", Pairs{"host": "h1", "database": "a+b"}},
		"url, ? in password":             {"helios://app:p?ss@h1", Pairs{"host": "h1", "user": "app", "password": "p?ss"}},
		"url, colon in password":         {"helios://:a:b@h1", Pairs{"host": "h1", "password": "a:b"}},
		"url, socket in query":           {"helios:///shop?host=/tmp", Pairs{"host": "/tmp", "database": "shop"}},
		"url, socket as host":            {"helios://%2Fvar%2Frun%2Fpostgresql:5432/", Pairs{"host": "/var/run/postgresql", "port": "5432"}},
		"url, ssl=true":                  {"helios://h1?ssl=true", Pairs{"host": "h1", "sslmode": "require"}},
		"url, line break at the end":     {"helios://app:p%40ss@h1/shop \r\n", shop},
		"url, no-break space at the end": {"\u00a0helios://app:p%40ss@h1/shop\u00a0", shop},
		"url, double quotes around it":   {"\"helios://app:p%40ss@h1/shop\"\n", shop},
		"url, single quotes around it":   {"'helios://app:p%40ss@h1/shop'", shop},
		"url, quotes within quotes":      {`'"helios://app:p%40ss@h1/shop"'`, shop},
		"url, spaces between hosts":      {"helios://h1, h2", Pairs{"host": "h1,h2", "port": ","}},
		"keywords":                       {"host=h1 user=app password=p@ss dbname=shop", shop},
		"keywords, spaces and quotes":    {" host = 'h1'\tpassword = 'a b\\'c\\\\' ", Pairs{"host": "h1", "password": `a b'c\`}},
		"keywords, backslash unquoted":   {`host=h1 password=a\ b\'c\\`, Pairs{"host": "h1", "password": `a b'c\`}},
		"keywords, quote ends a value":   {`host='h1'user='app'password='p@ss'dbname='shop'`, shop},
		"keywords, last one wins":        {"host=h9 host=h1", Pairs{"host": "h1"}},
		"keywords, backslash at end":     {`host=h1\`, Pairs{"host": "h1"}},
		"keywords, empty user":           {"host=h1 user=''", Pairs{"host": "h1", "user": ""}},
		"keywords, ports":                {"host=h1,h2 port=5433,", Pairs{"host": "h1,h2", "port": "5433,"}},
		"keywords, a URL as a value":     {"host=h1 application_name=a://b", Pairs{"host": "h1", "application_name": "a://b"}},
		"keywords, quotes around them":   {`"host=h1 user=app password='p@ss' dbname=shop"`, shop},
		"keywords, spaces in lists":      {"host='h1, h2' port='5432, 5432'", Pairs{"host": "h1,h2", "port": "5432,5432"}},
		"keywords, space at the end":     {`host=h1 password=a\ `, Pairs{"host": "h1", "password": "a "}},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := testParser.Parse(tt.text)
			if err != nil || !maps.Equal(got, tt.want) {
				t.Fatalf("Parse(%q)\n got %q, %v\nwant %q", tt.text, got, err, tt.want)
			}
			checkRoundTrip(t, got)
		})
	}
}

// checkRoundTrip writes the pairs in both forms and expects Parse to return the same pairs.
func checkRoundTrip(t *testing.T, all Pairs) {
	t.Helper()
	var params []Pair
	for _, key := range slices.Sorted(maps.Keys(all)) {
		params = append(params, Pair{key, all[key]})
	}
	for _, text := range []string{FormatKeywords(params), URL{Params: params}.String()} {
		again, err := testParser.Parse(text)
		if err != nil || !maps.Equal(again, all) {
			t.Errorf("Parse(%q)\n got %q, %v\nwant %q", text, again, err, all)
		}
	}
}

func TestParseReadsPGHOSTIfNothingNamesHosts(t *testing.T) {
	clearEnv(t)
	t.Setenv("PGHOST", "e1, e2")
	for text, want := range map[string]string{"": "e1,e2", "host=h1": "h1", "host=''": "", "service=shop": ""} {
		if got, err := testParser.Parse(text); err != nil || got["host"] != want {
			t.Errorf("Parse(%q) has host %q, %v, want %q", text, got["host"], err, want)
		}
	}
}

func TestParseErrorsSayHowToCorrectTheText(t *testing.T) {
	clearEnv(t)
	for text, want := range map[string]string{
		"shop":                        "expected key=value, such as host=h1,h2 dbname=shop, or a URL helios://h1,h2/shop",
		"mysql://h1":                  "a URL starts with one of helios://, postgres-helios://, postgresql://, postgres",
		"host=h1 password=two words":  `expected key=value after the value of "password"; a value with spaces goes between single quotes`,
		"host=h1 password='open":      "password: the value has no closing quote",
		"helios://[::1":               "host: an IPv6 address is written [::1] or [::1]:5432",
		"helios://[::1]x":             "host: an IPv6 address is written [::1] or [::1]:5432",
		"helios://::1:5432/shop":      "host: an IPv6 address is written [::1] or [::1]:5432",
		"helios://u:p%4@h1":           "password: two hexadecimal digits must follow %; write % itself as %25",
		"helios://u:p w@h1":           "password: write a space as %20",
		"helios://h1?lsn":             `expected key=value after "?"; write & in a value as %26 and % as %25`,
		"helios://h1?lsn=lazy&b":      `expected key=value after "lsn"; write & in a value as %26 and % as %25`,
		"helios://h1?options=-c a=b":  "options: write = in the value as %3D",
		"helios://h1/sh\nop":          "database: remove the line break or control character",
		"helios://u:p@ss@h1":          ErrMisplacedAt.Error(),
		"helios://u:pa/ss@h1":         ErrMisplacedAt.Error(),
		`"helios://h1/shop`:           "the connection string begins with a quote and does not end with it",
		"helios://h1:99999":           "port: number 1 in the list is not a port from 1 to 65535",
		"host=h1,h2 port=1,x":         "port: number 2 in the list is not a port from 1 to 65535",
		"helios://db1,db2,/shop":      "host: number 3 in the list is empty; is a variable not set?",
		"host=,h1":                    "host: number 1 in the list is empty; is a variable not set?",
		"host= port=5432 dbname=shop": "host: the value is missing; is a variable not set? Write host='' for an empty value",
		"host=h1;dbname=shop":         "host: parameters are separated by spaces, not by semicolons",
		// The unknown key may be part of a password.
		"password=a bcdef=g host=h1":     "password: an unknown key follows the value; a value with spaces goes between single quotes",
		"helios://h1?password=a&bcdef=g": "password: an unknown key follows the value; write & in a value as %26",
		"password=a sslmod=disable":      "password: an unknown key follows the value; a value with spaces goes between single quotes; did you mean sslmode?",
	} {
		got, err := testParser.Parse(text)
		if err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("Parse(%q)\n got %q, %v\nwant %s", text, got, err, want)
		}
	}
}

func TestCheckAcceptsWhatPgxAndTheServerKnow(t *testing.T) {
	for key, value := range map[string]string{
		"connect_timeout": "5", "sslmode": "verify-full", "sslrootcert": "", "TimeZone": "UTC", "search_path": "a,b",
		"app.tenant": "7", "keepalives": "1", "gssencmode": "disable", "fallback_application_name": "psql",
	} {
		if err := testParser.Check(key, value); err != nil {
			t.Errorf("Check(%q, %q) = %v", key, value, err)
		}
	}
}

func TestCheckSaysWhatIsAllowed(t *testing.T) {
	for _, tt := range []struct{ key, value, want string }{
		{"consistancy", "strong", "unknown key; did you mean consistency?"},
		{"Zone", "a", "unknown key; did you mean zone or zones?"},
		{"sslmod", "require", "unknown key; did you mean sslmode?"},
		{"serch_path", "a", "unknown key; did you mean search_path?"},
		{"pool_max_conn", "4", "unknown key; did you mean pool_max_conns?"},
		{"statement_timeouts", "4", "unknown key; did you mean statement_timeout?"},
		{"xyzzy", "a", "unknown key"},
		{".a", "1", "unknown key"},
		{"a.1b", "1", "unknown key"},
		{"sslcrl", "/crl", "pgx does not implement this parameter of libpq; leave it out"},
		{"hostaddr", "10.0.0.1", "unknown key; use host, which may be an IP address"},
		{"binary_parameters", "yes", "unknown key; leave it out, or use the driver helios-pq"},
		{"schema", "shop", "unknown key; use search_path"},
		{"DATABASE_URL", "helios://h1/db", "unknown key; pass the URL alone, without DATABASE_URL= in front"},
		{"gssencmode", "require", `"require" is not one of disable | prefer`},
		{"sslmode", "on", `"on" is not one of disable | allow | prefer | require | verify-ca | verify-full`},
		{"connect_timeout", "500ms", `"500ms" is not a whole number of seconds, such as 5`},
		{"statement_cache_capacity", "-1", `"-1" is not a whole number`},
	} {
		err := testParser.Check(tt.key, tt.value)
		blamed, ok := errors.AsType[*KeyError](err)
		if !ok || blamed.Key != tt.key || blamed.Err.Error() != tt.want {
			t.Errorf("Check(%q, %q) = %v, want %s: %s", tt.key, tt.value, err, tt.key, tt.want)
		}
	}
}

func TestSecretRecognizesPasswords(t *testing.T) {
	for key, want := range map[string]bool{
		"password": true, "sslpassword": true, "app.Secret": true, "oauth_client_secret": true,
		"password_encryption": false, "user": false,
	} {
		if Secret(key) != want {
			t.Errorf("Secret(%q) = %v, want %v", key, !want, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	clearEnv(f)
	for _, seed := range []string{
		"", "helios://u:p%40ss@h1:5432,h2,[::1]:5433/db?consistency=bounded:200ms&sslmode=disable",
		`host=h1,h2 port=5432,5433 user=u password='a b\'c' dbname=db zones=a,b`, "'helios://h1/db'\n",
		"helios://db1,db2,/shop", "host= port=1", "host=h1;port=1", "host='h1, h2' port='1, 2'", "helios:///?host=/tmp&app.x=1",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if all, err := testParser.Parse(text); err == nil && !slices.ContainsFunc(slices.Collect(maps.Keys(all)), isUnknown) {
			checkRoundTrip(t, all)
		}
		if strings.Contains(text, "hunter2") {
			t.Skip("the secret is not only in the password")
		}
		for _, before := range []string{"helios://u:hunter2@", "helios://h1/?password=hunter2&", "password=hunter2 ", "host=h1 password='hunter2"} {
			if _, err := testParser.Parse(before + text); err != nil && strings.Contains(err.Error(), "hunter2") {
				t.Errorf("Parse(%q) shows the password: %v", before+text, err)
			}
		}
	})
}

// isUnknown reports whether key is neither a known key nor a possible custom parameter. Such a key
// may contain characters that only a URL can express, so checkRoundTrip cannot write it in both forms.
func isUnknown(key string) bool { return !testParser.isKey(key) && !isCustom(key) }
