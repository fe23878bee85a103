package pgfiles

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestServiceFilesAreReadAsByLibpq(t *testing.T) {
	dir := home(t, func(text string) string { return text })
	t.Setenv("PGSYSCONFDIR", dir)
	must.OK(t, os.WriteFile(filepath.Join(dir, "pg_service.conf"), []byte("[books]\nhost=db\ndbname=system\n"), 0o600))
	for name, tt := range map[string]struct{ text, want string }{
		"a key twice":               {"[books]\nhost=db\ndbname=first\ndbname=second\n", "db/first"},
		"a section twice":           {"[books]\nhost=db\ndbname=first\n[books]\ndbname=second\n", "db/first"},
		"a comment after the name":  {"[books] # prod\nhost=db\ndbname=first\n", "db/first"},
		"an odd line in another":    {"odd\n[other]\nodd\n[books]\nhost=db\ndbname=first\n[last]\nodd", "db/first"},
		"in the file of the system": {"[other]\ndbname=other\n", "db/system"},
		"only an address":           {"[books]\nhostaddr=192.0.2.1\ndbname=first\n", "192.0.2.1/first"},
		"an odd line":               {"[books]\nodd\n", "line 2"},
	} {
		must.OK(t, os.WriteFile(filepath.Join(dir, ".pg_service.conf"), []byte(tt.text), 0o600))
		c, err := Parse("service=books", pgconn.ParseConfig)
		if (err != nil && !strings.Contains(err.Error(), tt.want)) || (err == nil && c.Host+"/"+c.Database != tt.want) {
			t.Errorf("%s: %+v, %v; want %s", name, c, err, tt.want)
		}
	}
	must.OK(t, os.WriteFile(filepath.Join(dir, ".pg_service.conf"), []byte("[books]\nhost=db\nhostaddr=192.0.2.1\n"), 0o600))
	c, err := Parse("service=books", pgconn.ParseConfig)
	must.OK(t, err)
	if got, _ := c.LookupFunc(t.Context(), c.Host); c.Host != "db" || !slices.Equal(got, []string{"192.0.2.1"}) {
		t.Errorf("the host %s has the addresses %v", c.Host, got)
	}
}

func FuzzParseService(f *testing.F) {
	f.Add("# c\n[a]\nk=v\nk = w\n[b] # x\nodd", "a")
	f.Fuzz(func(t *testing.T, text, name string) {
		if service, err := parseService(text, name); (service != nil || err != nil) && !strings.Contains(text, "["+name+"]") {
			t.Errorf("parseService = %v, %v without such a section", service, err)
		}
	})
}

func TestThePasswordIsThatOfLibpq(t *testing.T) {
	dir := home(t, func(text string) string { return text })
	for text, want := range map[string]string{"*:*:*:app:a:b": "a", "*:*:*:app:a ": "a ", `*:*:*:app:a\bc`: "abc", "db:5432:app:app:a": "a", "db:1:*:*:a": ""} {
		must.OK(t, os.WriteFile(filepath.Join(dir, ".pgpass"), []byte(text), 0o600))
		if c, err := Parse("host=db port=5432 user=app", pgconn.ParseConfig); err != nil || c.Password != want {
			t.Errorf("%q gives %+v, %v; want the password %q", text, c, err, want)
		}
	}
}

func TestCredentialsFollowTheirFiles(t *testing.T) {
	dir := home(t, func(text string) string { return text })
	config, files, err := Open("host=db user=app sslmode=require", pgx.ParseConfig)
	must.OK(t, err)
	renewed := func() *pgconn.Config {
		c := config.Config.Copy()
		files.Renew(c)
		return c
	}
	other := home(t, func(text string) string { return text }) // changes the environment too
	must.OK(t, os.WriteFile(filepath.Join(dir, ".pgpass"), []byte("*:*:*:app:new"), 0o600))
	var same []bool
	for _, name := range []string{".postgresql/postgresql.crt", ".postgresql/postgresql.key"} {
		if c := renewed(); c.Password != "new" {
			t.Errorf("the password is %q", c.Password)
		}
		must.OK(t, os.Rename(filepath.Join(other, name), filepath.Join(dir, name)))
		same = append(same, slices.Equal(renewed().TLSConfig.Certificates[0].Certificate[0], config.TLSConfig.Certificates[0].Certificate[0]))
	}
	if !slices.Equal(same, []bool{true, false}) {
		t.Errorf("whether the old certificate is used without and with the new key: %v", same)
	}
	must.OK(t, os.Remove(filepath.Join(dir, ".pgpass")))
	if c := renewed(); c.Password != "new" {
		t.Errorf("without a file, the password is %q", c.Password)
	}
}
