package relay

import (
	"slices"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestParseSourceFindsPasswordsLikePgReceivewal(t *testing.T) {
	t.Setenv("PGPASSWORD", "")
	for name, tt := range map[string]struct {
		file, keys string
		want       []string
	}{
		"the line of a replica": {"*:5432:replication:repl:a\n*:*:*:repl:b", "", []string{"a", "a"}},
		"a line for each host":  {"db1:*:*:repl:a\ndb2:*:replication:repl:b", "", []string{"a", "b"}},
		"a database is given":   {"*:*:replication:repl:a\ndb1:*:shop:repl:b", "dbname=shop", []string{"b", "a"}},
		"the name of the user":  {"db1:*:repl:repl:a", "", []string{"a", "a"}},
		"a password is given":   {"*:*:replication:repl:a", "password=b", []string{"b", "b"}},
	} {
		source, err := ParseSource("host=db1,db2 port=5432 user=repl passfile=" + must.TempFile(t, "pgpass", []byte(tt.file)) + " " + tt.keys)
		must.OK(t, err)
		if got := []string{source[0].Password, source[1].Password}; !slices.Equal(got, tt.want) {
			t.Errorf("%s: the passwords are %q, want %q", name, got, tt.want)
		}
	}
}

func TestParseSourceIgnoresPGDATABASELikePgReceivewal(t *testing.T) {
	t.Setenv("PGPASSWORD", "")
	t.Setenv("PGDATABASE", "shop")
	source, err := ParseSource("host=db1 user=repl passfile=" + must.TempFile(t, "pgpass", []byte("*:*:shop:repl:b\n*:*:replication:repl:a")))
	must.OK(t, err)
	if got := source[0].Password; got != "a" {
		t.Errorf("the password is %q, want that for replication", got)
	}
}
