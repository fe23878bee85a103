package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestServerCheckShowsChangesAndMakesNone(t *testing.T) {
	tier.CI(t)
	n := pgtest.New(t, pgtest.Options{}).Primary()
	local, ok := n.Server().(*pgtest.LocalServer)
	if !ok {
		t.Skip("needs the data directory on this machine")
	}
	files := func() (all string) {
		names, err := filepath.Glob(filepath.Join(local.Dir(), "*.conf"))
		pgtest.OK(t, err)
		for _, name := range names {
			all += filepath.Base(name) + ":\n" + string(must.ReadFile(t, name))
		}
		return all
	}
	was := files()
	_, out, stderr := runHelios(pgtest.Context(t), "", "server", "--check", "--name", "n1", "--pgdata", local.Dir(), "--postgres", n.Addr(), "--state", t.TempDir())
	if !strings.Contains(out, "SETTING") || !strings.Contains(out, "synchronous_standby_names") {
		t.Errorf("helios server --check printed %q, %q, want the commit gate among the changes", out, stderr)
	}
	if now := files(); now != was {
		t.Errorf("the configuration has changed:\n%s\nwas\n%s", now, was)
	}
}
