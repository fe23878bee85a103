package pgctl

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The process ends after each number of moved files. A server exists only with all old or all new files,
// and the next process completes the replacement.
func TestAReplacementIsCompletedAfterACrashAtAnyPoint(t *testing.T) {
	names := []string{versionFile, "postgresql.conf", "x"}
	for moved := range 2*len(names) + 1 {
		i := newDetached(t, "n1")
		s := i.dataSwap(true)
		s.Out, s.In = names, []string{"postgresql.conf", "x", versionFile}
		ok(t, errors.Join(MakeDir(s.Dir), MakeDir(s.New), MakeDir(s.Old)))
		for _, name := range names {
			ok(t, errors.Join(WriteFile(filepath.Join(s.Dir, name), "old"), WriteFile(filepath.Join(s.New, name), "new")))
		}
		ok(t, moveAll(s.Dir, s.Old, s.Out[:min(moved, len(names))]...))
		ok(t, moveAll(s.New, s.Dir, s.In[:max(0, moved-len(names))]...))
		ok(t, i.saveReplacement(&replacement{Swaps: []swap{s}, KeepOld: true, Emptied: moved > len(names)}))

		ok(t, i.Settle(t.Context()))
		for dir, want := range map[string]string{s.Dir: "new", s.Old: "old"} {
			for _, name := range names {
				if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
					t.Errorf("after %d moves: %s in %s = %q, %v; want %q", moved, name, dir, got, err, want)
				}
			}
		}
		if exists(s.New) {
			t.Errorf("after %d moves: %s is left", moved, s.New)
		}
	}
}

func TestAReplacementThatHasLostFilesMakesNoServer(t *testing.T) {
	i := newDetached(t, "n1")
	s := i.dataSwap(false)
	s.In = []string{"base", versionFile}
	ok(t, errors.Join(MakeDir(s.Dir), MakeDir(s.New), WriteFile(filepath.Join(s.New, versionFile), "15")))
	ok(t, i.saveReplacement(&replacement{Swaps: []swap{s}, Emptied: true}))
	if err := i.Settle(t.Context()); err == nil || hasEntry(s.Dir, versionFile) {
		t.Errorf("Settle = %v, want an error and no PG_VERSION", err)
	}
}

// moveWAL moves the WAL of a stopped server to a directory beside its data directory.
func moveWAL(t *testing.T, i *Instance) (dir string) {
	t.Helper()
	dir, link := i.Dir()+"-wal", filepath.Join(i.Dir(), walLink)
	ok(t, errors.Join(os.Rename(link, dir), os.Symlink(dir, link)))
	return dir
}

func TestOldFilesComeBackIfTheCloneDoesNotStart(t *testing.T) {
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
	if done, err := p.old.Rejoin(ctx, opt); err == nil || !exists(own) {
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
	ctx := testContext(t)
	p := failedOver(ctx, t, nil)
	shared := p.old.Dir() + "-ts"
	ok(t, MakeDir(shared))
	run(ctx, t, p.old, "CREATE TABLESPACE ts LOCATION '"+shared+"'")
	await(ctx, t, p.now, "SELECT count(*)::text FROM pg_tablespace", "3")
	p.diverge(ctx, t, stopFast)
	run(ctx, t, p.now, "CREATE TABLE u TABLESPACE ts AS SELECT 1")
	log := moveWAL(t, p.old)
	kept := filepath.Join(p.old.Dir(), insidePrefix+keptName+"1")
	ok(t, MakeDir(kept))
	opt := p.options()
	var why error
	opt.NoRewind = func(err error) { why = err }

	done := p.rejoin(ctx, t, opt, Reclone)
	if why == nil || !strings.Contains(why.Error(), kept) || !exists(kept) {
		t.Errorf("the reason for the clone is %v, want %s, which must stay", why, kept)
	}
	now, old := linksOf(p.old.Dir()), linksOf(done.Kept)
	if now[walLink] != log || old[walLink] == log || !exists(filepath.Join(old[walLink], "archive_status")) {
		t.Errorf("pg_wal leads to %s, and in the old data to %s; want %s, and the old WAL", now[walLink], old[walLink], log)
	}
	if !slices.Equal(done.Occupied, []string{shared}) || slices.Contains(linkedPlaces(p.old.Dir()), shared) {
		t.Errorf("occupied: %q, links: %q; want a tablespace apart from %s", done.Occupied, now, shared)
	}
	for _, i := range []*Instance{p.old, p.now} {
		await(ctx, t, i, "SELECT count(*)::text FROM u", "1")
	}
}

func TestADirectoryWithOtherFilesGetsNoServer(t *testing.T) {
	i := newDetached(t, "n1")
	ok(t, errors.Join(MakeDir(i.Dir()), WriteFile(filepath.Join(i.Dir(), "letters"), "")))
	for name, err := range map[string]error{"Create": i.Create(t.Context(), Seed{}), "CheckUnused": i.CheckUnused()} {
		if err == nil || !strings.Contains(err.Error(), `"letters"`) {
			t.Errorf("%s = %v, want an error that names the file", name, err)
		}
	}
}

func TestOptionsOfATemporaryStartAreNotReused(t *testing.T) {
	for name, tt := range map[string]struct{ saved, want string }{
		"an ordinary start": {"-D /d -p 5433 -F", "-D /d -p 5433 -F"},
		"pg_upgrade":        {"-D /d -p 50432 -b -c fsync=off -c config_file=/etc/p.conf -c listen_addresses=", "-D /d -c config_file=/etc/p.conf"},
		"a setup script":    {"-D /d -c work_mem=1MB -c listen_addresses=", "-D /d -c work_mem=1MB"},
	} {
		if got := strings.Join(withoutTemporary(strings.Fields(tt.saved)), " "); got != tt.want {
			t.Errorf("%s: withoutTemporary(%s) = %s, want %s", name, tt.saved, got, tt.want)
		}
	}
}
