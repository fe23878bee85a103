package pgctl

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgctl/account"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// PostgreSQL's user owns the data directory and may make links there. A process of root must not
// write to their targets.
func TestFilesAreNotWrittenThroughLinks(t *testing.T) {
	tier.CI(t)
	owner, err := account.Server()
	ok(t, err)
	source := must.TempFile(t, "source", "new")
	for name, write := range map[string]func(path string) error{
		"writeFile": func(path string) error { return owner.WriteFile(path, "new") },
		"install":   func(path string) error { return owner.Install(source, path) },
		"rewrite": func(path string) error {
			return errors.Join(os.Remove(path), os.WriteFile(path, []byte("old"), 0o600), owner.Rewrite(path, "new"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			victim, path := filepath.Join(dir, "victim"), filepath.Join(dir, "pgctl.conf")
			ok(t, os.WriteFile(victim, []byte("precious"), 0o600))
			for _, link := range []string{path, path + ".new"} {
				ok(t, os.Symlink(victim, link))
			}
			ok(t, write(path))
			if text, err := os.ReadFile(victim); string(text) != "precious" {
				t.Errorf("the target of the link contains %q, %v; want its old content", text, err)
			}
			if text, err := os.ReadFile(path); string(text) != "new" {
				t.Errorf("the file contains %q, %v; want the new content", text, err)
			}
		})
	}
}
