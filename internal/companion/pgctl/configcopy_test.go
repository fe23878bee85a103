package pgctl

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The server has its configuration elsewhere, as on Debian, and it names files in subdirectories of the data
// directory. The files of initdb would admit every local user to clones and restored backups.
func TestUpgradedDataHasTheConfigurationFilesOfTheOld(t *testing.T) {
	tier.CI(t)
	i, newer := withNewerVersion(t)
	ctx := t.Context()
	initialise(ctx, t, i)
	etc, own := i.Dir()+"-etc", []string{"postgresql.conf", "pg_hba.conf", "pg_ident.conf"}
	ok(t, errors.Join(MakeDir(etc), MakeDir(filepath.Join(i.Dir(), "tls")), MakeDir(filepath.Join(i.Dir(), "site"))))
	for _, name := range own {
		ok(t, os.Rename(filepath.Join(i.Dir(), name), filepath.Join(etc, name)))
	}
	ok(t, os.Symlink(etc, filepath.Join(i.Dir(), "linked")))
	named := map[string]string{"tls/server.key": "key", "linked/server.crt": "certificate", "site/memory.inc": "work_mem = 5MB\n"}
	for name, text := range named {
		ok(t, WriteFile(filepath.Join(i.Dir(), name), text))
	}
	conf := fmt.Sprintf("data_directory = '%s'\ninclude '%[1]s/site/memory.inc'\nhba_file = '%s/pg_hba.conf'\n"+
		"ssl_key_file = 'tls/server.key'\nssl_cert_file = 'linked/server.crt'\n", i.Dir(), etc)
	ok(t, errors.Join(WriteFile(filepath.Join(etc, own[0]), conf), WriteFile(filepath.Join(i.Dir(), datadir.OptsFile), fmt.Sprintf(`postgres "-D" "%s"`, etc))))
	i = detachedFrom(t, i.cfg)
	ok(t, errors.Join(i.Configure(nil), i.Upgrade(ctx, newer.Major())))
	for _, name := range own {
		if disk.HasEntry(i.Dir(), name) {
			t.Errorf("the upgraded data has the %s of initdb", name)
		}
	}
	for name, want := range named {
		if got, err := os.ReadFile(filepath.Join(i.Dir(), name)); string(got) != want {
			t.Errorf("%s has %q, %v; want %q", name, got, err, want)
		}
	}
	i = detachedFrom(t, i.cfg)
	ok(t, errors.Join(i.AbandonUpgrade(ctx), i.Start(ctx)))
	if got, want := ask(ctx, t, i, "SELECT current_setting('server_version_num') || ' ' || current_setting('work_mem')"), fmt.Sprint(newer.Version, " 5MB"); got != want {
		t.Errorf("the server has %q, want %q", got, want)
	}
}

func TestARewindAndACloneKeepTheCertificatesInASubdirectory(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	p := failedOver(ctx, t, nil)
	p.diverge(ctx, t, stopFast)
	for _, i := range []*Instance{p.old, p.now} {
		ok(t, errors.Join(MakeDir(filepath.Join(i.Dir(), "tls")), WriteFile(filepath.Join(i.Dir(), "tls/server.key"), i.Dir())))
		addConf(t, i, "ssl_key_file = 'tls/server.key'\n")
	}
	for _, rung := range []Rung{Rewind, Reclone} {
		opt := p.options()
		opt.From = rung
		p.rejoin(ctx, t, opt, rung)
		if got, err := os.ReadFile(filepath.Join(p.old.Dir(), "tls/server.key")); string(got) != p.old.Dir() {
			t.Fatalf("after a %s the key is that of %q, %v; want the server's own", rung, got, err)
		}
		ok(t, p.old.Stop(ctx, Fast))
		run(ctx, t, p.now, "DELETE FROM t WHERE x = 3")
	}
}

func TestAServerWithFilesOfAnOperatorIsClonedAndTheyAreKept(t *testing.T) {
	tier.Quick(t)
	ctx := testContext(t)
	p := failedOver(ctx, t, nil)
	p.diverge(ctx, t, stopFast)
	ok(t, errors.Join(MakeDir(filepath.Join(p.old.Dir(), "dumps")), WriteFile(filepath.Join(p.old.Dir(), "dumps/monday.sql"), "rows")))
	opt := p.options()
	opt.DropOld = true
	p.rejoin(ctx, t, opt, Reclone)
	if left, err := filepath.Glob(p.old.Dir() + ".old.*/*/*"); err != nil || len(left) != 1 || filepath.Base(left[0]) != "monday.sql" {
		t.Errorf("the old files are %q, %v; want only the dump", left, err)
	}
}
