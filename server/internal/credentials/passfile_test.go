package credentials

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// An adopted cluster may need md5, or the password itself for LDAP.
func TestOnlyCreatedClustersRequireSCRAM(t *testing.T) {
	for name, tt := range map[string]struct {
		password string
		created  bool // the node has the data of a cluster that a companion has created
		want     bool
	}{
		"before the clone":           {RandomPassword(), false, true},
		"after a change of password": {"s3cret", true, true},
		"adopted":                    {"", false, false},
		"adopted, with a file":       {"s3cret", false, false},
	} {
		dir := t.TempDir()
		if tt.password != "" {
			must.OK(t, NewPassFile(dir, "postgres").Write(tt.password))
		}
		if tt.created {
			must.OK(t, os.WriteFile(filepath.Join(dir, "pg_ident.conf"), []byte("\nhelios root postgres\n"), 0o600))
		}
		f := NewPassFile(dir, "postgres")
		_, err := f.Load(dir)
		if got := f.RequireAuth(); err != nil || (got != "") != tt.want {
			t.Errorf("%s: RequireAuth = %q, %v; want SCRAM only: %v", name, got, err, tt.want)
		}
		if err := f.Remove(); err != nil || f.RequireAuth() != "" {
			t.Errorf("%s: RequireAuth after Remove = %q, %v; want any method", name, f.RequireAuth(), err)
		}
	}
}

// The relay must require the password that the WAL receivers of replicas send.
func TestThePasswordIsThatWhichLibpqSends(t *testing.T) {
	for name, tt := range map[string]struct{ text, want string }{
		"colon":            {`*:*:*:postgres:a\:b`, "a:b"},
		"backslash":        {`*:*:*:postgres:a\\b`, `a\b`},
		"comment":          {"# changed: today\n*:*:*:postgres:new\n", "new"},
		"another role":     {"*:*:*:app:other\n*:*:*:*:new\n", "new"},
		"another database": {"*:*:shop:postgres:other\n*:*:replication:postgres:new\n", "new"},
		"only a password":  {"new\n", "new"},
		"empty":            {"\n", ""},
	} {
		f := NewPassFile(t.TempDir(), "postgres")
		must.OK(t, os.WriteFile(f.Path, []byte(tt.text), 0o600))
		if got, err := f.Read(); got != tt.want || err != nil {
			t.Errorf("%s: Read = %q, %v; want %q", name, got, err, tt.want)
		}
		must.OK(t, f.Write(tt.want))
		if got, err := f.Read(); got != tt.want || err != nil {
			t.Errorf("%s: Read after Write = %q, %v; want %q", name, got, err, tt.want)
		}
	}
}
