package pgctl

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// MoveWAL moves the WAL of a stopped server to a directory beside its data directory.
func moveWAL(t *testing.T, i *Instance) (dir string) {
	t.Helper()
	dir, link := i.Dir()+"-wal", filepath.Join(i.Dir(), datadir.WALLink)
	ok(t, errors.Join(os.Rename(link, dir), os.Symlink(dir, link)))
	return dir
}

func TestOldFilesComeBackIfTheCloneDoesNotStart(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	p := failedOver(ctx, t, nil)
	ok(t, stopFast(ctx, p.old))
	p.promote(ctx, t)
	log, own := moveWAL(t, p.old), filepath.Join(p.old.Dir(), "base", "own")
	// A clone keeps the configuration, but not the file that it includes.
	conf, err := os.ReadFile(filepath.Join(p.old.Dir(), "postgresql.conf"))
	ok(t, errors.Join(err, WriteFile(own, ""), WriteFile(filepath.Join(p.old.Dir(), "postgresql.conf"), "include 'base/own'\n"+string(conf))))
	opt := p.options()
	opt.From, opt.DropOld, opt.Undo = Reclone, true, true
	if done, err := p.old.Rejoin(ctx, opt); err == nil || !disk.Exists(own) {
		t.Fatalf("Rejoin = %+v, %v; want an error, and the old files", done, err)
	}
	left, err := filepath.Glob(p.old.Dir() + "*")
	ok(t, err)
	if want := []string{p.old.Dir(), log, p.old.Log(), p.old.cfg.State}; !slices.Equal(left, slices.Sorted(slices.Values(want))) {
		t.Errorf("files at the end: %q, want %q", left, want)
	}
	p.rejoin(ctx, t, p.options(), Follow)
}

// The old data of a server whose rewind fails is kept, with its own WAL. A tablespace that the server
// shares with its source on one machine is not changed.
func TestACloneAfterAFailedRewindKeepsOldFilesApart(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	p := failedOver(ctx, t, nil)
	shared := p.old.Dir() + "-ts"
	ok(t, MakeDir(shared))
	run(ctx, t, p.old, "CREATE TABLESPACE ts LOCATION '"+shared+"'")
	await(ctx, t, p.now, "SELECT count(*)::text FROM pg_tablespace", "3")
	p.diverge(ctx, t, stopFast)
	run(ctx, t, p.now, "CREATE TABLE u TABLESPACE ts AS SELECT 1")
	log := moveWAL(t, p.old)
	kept := filepath.Join(p.old.Dir(), datadir.InsidePrefix+"diverged-1")
	ok(t, MakeDir(kept))
	opt := p.options()
	var why error
	opt.NoRewind = func(err error) { why = err }

	done := p.rejoin(ctx, t, opt, Reclone)
	if why == nil || !strings.Contains(why.Error(), kept) || !disk.Exists(kept) {
		t.Errorf("the reason for the clone is %v, want %s, which must stay", why, kept)
	}
	now, old := datadir.LinksOf(p.old.Dir()), datadir.LinksOf(done.Kept)
	if now[datadir.WALLink] != log || old[datadir.WALLink] == log || !disk.Exists(filepath.Join(old[datadir.WALLink], "archive_status")) {
		t.Errorf("pg_wal leads to %s, and in the old data to %s; want %s, and the old WAL", now[datadir.WALLink], old[datadir.WALLink], log)
	}
	if !slices.Equal(done.Occupied, []string{shared}) || slices.Contains(slices.Collect(maps.Values(now)), shared) {
		t.Errorf("occupied: %q, links: %q; want a tablespace apart from %s", done.Occupied, now, shared)
	}
	for _, i := range []*Instance{p.old, p.now} {
		await(ctx, t, i, "SELECT count(*)::text FROM u", "1")
	}
}

func TestADirectoryWithOtherFilesGetsNoServer(t *testing.T) {
	tier.CI(t)
	i := newDetached(t, "n1")
	ok(t, errors.Join(MakeDir(i.Dir()), WriteFile(filepath.Join(i.Dir(), "letters"), "")))
	for name, err := range map[string]error{"Create": i.Create(t.Context(), Seed{}), "CheckUnused": i.data.CheckUnused()} {
		if err == nil || !strings.Contains(err.Error(), `"letters"`) {
			t.Errorf("%s = %v, want an error that names the file", name, err)
		}
	}
}
