package pgctl

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestOverridesAreFoundAndRemoved(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	ok(t, i.Configure(map[string]string{"work_mem": "5MB"}))
	i.conf.SetCommandLine([]string{"-c", "max_connections=33", "--synchronous-standby-names=someone"})
	ok(t, i.Start(ctx))
	run(ctx, t, i, "ALTER SYSTEM SET work_mem = '6MB'")
	run(ctx, t, i, "ALTER SYSTEM SET maintenance_work_mem = '7MB'")
	run(ctx, t, i, "ALTER SYSTEM SET primary_conninfo = 'host=it''s'")
	want := []pgconf.Override{
		{Name: "primary_conninfo", Value: "host=it's", By: pgconf.AutoConf},
		{Name: "synchronous_standby_names", Value: "someone", By: pgconf.CommandLineName},
		{Name: "work_mem", Value: "6MB", By: pgconf.AutoConf},
	}
	if got, err := i.conf.Overridden(); err != nil || !slices.Equal(got, want) {
		t.Errorf("Overridden = %v, %v; want %v", got, err, want)
	}
	removed := []pgconf.Override{want[0], want[2]}
	if got, err := i.ClearOverrides(ctx); err != nil || !slices.Equal(got, removed) {
		t.Errorf("ClearOverrides of a running server = %v, %v; want %v", got, err, removed)
	}
	ok(t, i.Reload(ctx))
	for sql, want := range map[string]string{"SHOW work_mem": "5MB", "SHOW maintenance_work_mem": "7MB", "SHOW max_connections": "33"} {
		if got := ask(ctx, t, i, sql); got != want {
			t.Errorf("%s = %s, want %s", sql, got, want)
		}
	}
	run(ctx, t, i, "ALTER SYSTEM SET work_mem = '6MB'")
	ok(t, i.Stop(ctx, Fast))
	if got, err := i.ClearOverrides(ctx); err != nil || !slices.Equal(got, removed[1:]) {
		t.Errorf("ClearOverrides of a stopped server = %v, %v; want %v", got, err, removed[1:])
	}
	ok(t, i.Start(ctx))
	if got := ask(ctx, t, i, "SELECT current_setting('work_mem') || current_setting('maintenance_work_mem')"); got != "5MB7MB" {
		t.Errorf("settings = %s, want our work_mem and the other maintenance_work_mem", got)
	}
}

func TestConfigurationOutsideTheDataDirectoryIsUsed(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	etc := filepath.Join(filepath.Dir(i.Dir()), "etc")
	ok(t, MakeDir(etc))
	for _, name := range []string{"postgresql.conf", "pg_hba.conf", "pg_ident.conf"} {
		ok(t, os.Rename(filepath.Join(i.Dir(), name), filepath.Join(etc, name)))
	}
	conf := filepath.Join(etc, "postgresql.conf")
	text := must.ReadFile(t, conf)
	text = append(text, "\ndata_directory = '"+i.Dir()+"'\nhba_file = '"+etc+"/pg_hba.conf'\nident_file = '"+etc+"/pg_ident.conf'\n"...)
	ok(t, i.user.Rewrite(conf, string(text)))
	ok(t, os.Chmod(conf, 0o644))
	for _, args := range [][]string{
		{"-D", i.Dir(), "-c", "config_file=" + conf},
		{"-D", etc},
	} {
		i.conf.SetCommandLine(args)
		ok(t, i.Start(ctx))
		second := adopted(ctx, t, i)
		ok(t, second.Configure(map[string]string{"work_mem": "5MB"}))
		ok(t, second.Reload(ctx))
		i.Release()
		ok(t, second.Stop(ctx, Fast))
		third := detachedFrom(t, second.cfg) // finds the command line in postmaster.opts
		ok(t, third.Start(ctx))
		if got, want := ask(ctx, t, third, "SHOW config_file")+" "+ask(ctx, t, third, "SHOW work_mem"), conf+" 5MB"; got != want {
			t.Errorf("%q: config_file and work_mem = %s, want %s", args, got, want)
		}
		ok(t, third.Stop(ctx, Fast))
	}
	if info, err := os.Stat(conf); err != nil || info.Mode().Perm() != 0o644 {
		t.Errorf("mode of postgresql.conf = %v, %v; want it as it was", info.Mode(), err)
	}
}

func TestIncludeStaysTheLastLineOfPostgresqlConf(t *testing.T) {
	tier.CI(t)
	_, i := initialised(t, newDetached(t, "n1"))
	conf := filepath.Join(i.Dir(), "postgresql.conf")
	ok(t, i.Configure(map[string]string{"work_mem": "5MB"}))
	text := must.ReadFile(t, conf)
	ok(t, i.user.Rewrite(conf, string(text)+"include_if_exists '/elsewhere/pgctl.conf'\nwork_mem = '6MB'\n"))
	ok(t, i.Configure(nil))
	again := must.ReadFile(t, conf)
	if got, want := string(again), string(text[:len(text)-len("\ninclude_if_exists 'pgctl.conf'\n")])+"\nwork_mem = '6MB'\n\ninclude_if_exists 'pgctl.conf'\n"; got != want {
		t.Errorf("postgresql.conf ends with %q, want %q", got[max(0, len(got)-200):], want[max(0, len(want)-200):])
	}
}

func TestPasswordsInOverridesAreNotShown(t *testing.T) {
	tier.CI(t)
	for value, want := range map[string]string{
		"host=a password=secret user=b":      "host=a password=… user=b",
		`password = 'se\' cret' host=a`:      "password = … host=a",
		"postgres://b:secret@a/postgres?x=1": "postgres://b:…@a/postgres?x=1",
		"host=a passfile=/home/b/.pgpass":    "host=a passfile=/home/b/.pgpass",
		"host=a sslpassword=secret":          "host=a sslpassword=…",
		"+ PGPASSWORD=secret pg_basebackup":  "+ PGPASSWORD=… pg_basebackup",
		"oauth_client_secret=secret host=a":  "oauth_client_secret=… host=a",
		`password=se\ cret host=a`:           "password=… host=a",
		"ANY 1 (s1, s2)":                     "ANY 1 (s1, s2)",
	} {
		if got := (pgconf.Override{Value: value}).Shown(); got != want {
			t.Errorf("Shown of %q = %q, want %q", value, got, want)
		}
	}
}
