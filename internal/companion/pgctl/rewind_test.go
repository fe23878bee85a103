package pgctl

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A progressLog collects what Rejoin says about its progress.
type progressLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *progressLog) add(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, text)
}

func (l *progressLog) want(t *testing.T, patterns ...string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	all := strings.Join(l.lines, "\n")
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(all) {
			t.Errorf("the progress has no %q:\n%s", pattern, all)
		}
	}
}

// switchSegments makes a primary leave two segments behind.
func switchSegments(ctx context.Context, t *testing.T, i *Instance) {
	t.Helper()
	for range 2 {
		run(ctx, t, i, "SELECT pg_logical_emit_message(true, 'test', ''), pg_switch_wal()")
	}
}

// keepingNoWAL returns a pair whose old primary removes its WAL at each checkpoint.
func keepingNoWAL(ctx context.Context, t *testing.T) pair {
	t.Helper()
	p := failedOver(ctx, t, nil)
	run(ctx, t, p.old, "ALTER SYSTEM SET wal_keep_size = 0")
	ok(t, p.old.Reload(ctx))
	run(ctx, t, p.now, "ALTER SYSTEM SET wal_keep_size = '1GB'")
	ok(t, p.now.Reload(ctx))
	return p
}

func TestTheRecoveryBeforeARewindRemovesNoWAL(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	p := keepingNoWAL(ctx, t)
	p.promote(ctx, t)
	switchSegments(ctx, t, p.old)
	ok(t, p.old.Kill())
	p.rejoin(ctx, t, p.options(), Rewind)
}

func TestARewindTakesRemovedWALFromTheArchive(t *testing.T) {
	tier.CI(t)
	for name, c := range map[string]struct {
		restore string
		want    Rung
	}{
		"which has it":   {"cp ARCHIVE/%f %p", Rewind},
		"which lacks it": {"echo secret >&2; false", Reclone},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := testContext(t)
			p := keepingNoWAL(ctx, t)
			archive := p.old.Dir() + ".archive"
			ok(t, p.old.user.Mkdir(archive))
			ok(t, p.old.Configure(map[string]string{"restore_command": strings.ReplaceAll(c.restore, "ARCHIVE", archive)}))
			for range 2 { // the last checkpoint is far before the fork
				switchSegments(ctx, t, p.old)
			}
			run(ctx, t, p.old, "CREATE TABLE last ()")
			await(ctx, t, p.now, "SELECT count(*)::text FROM pg_class WHERE relname = 'last'", "1")
			p.promote(ctx, t)
			switchSegments(ctx, t, p.old)
			segments, err := filepath.Glob(filepath.Join(p.old.Dir(), "pg_wal", "00000001????????????????"))
			ok(t, err)
			for _, path := range segments {
				ok(t, p.old.user.Install(path, filepath.Join(archive, filepath.Base(path))))
			}
			ok(t, p.old.Stop(ctx, Fast)) // its checkpoint removes the segment with the fork
			opt := p.options()
			opt.NoRewind = func(why error) {
				t.Log(why)
				if strings.Contains(why.Error(), "secret") {
					t.Errorf("the reason of the clone has the output of restore_command: %v", why)
				}
			}
			p.rejoin(ctx, t, opt, c.want)
		})
	}
}

// The checkpoint that a promotion begins is spread over checkpoint_timeout.
func TestARewindMakesTheSourceCompleteItsCheckpoint(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	p := failedOver(ctx, t, map[string]string{"checkpoint_timeout": "1h", "bgwriter_lru_maxpages": "0"})
	run(ctx, t, p.old, "CREATE TABLE dirty AS SELECT generate_series(1, 50000)")
	await(ctx, t, p.now, "SELECT count(*)::text FROM pg_class WHERE relname = 'dirty'", "1")
	var err error
	p.took, err = p.now.TakeOver(ctx, nil)
	ok(t, err)
	run(ctx, t, p.now, "INSERT INTO t VALUES (2)")
	run(ctx, t, p.old, "INSERT INTO t VALUES (9)")
	ok(t, p.old.Kill())
	var progress progressLog
	opt := p.options()
	opt.Progress = progress.add
	p.rejoin(ctx, t, opt, Rewind)
	progress.want(t, `saving the diverged WAL: file 1 of \d`, "waiting for a checkpoint", "recovering before the rewind", `rewinding: \d+/\d+ kB \(100%\) copied`)
}

func TestDivergedWALIsSavedOnce(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	p := failedOver(ctx, t, map[string]string{"wal_log_hints": "off"})
	p.diverge(ctx, t, crash)
	opt := p.options()
	opt.Command = &CloneCommand{Args: []string{"false"}, Fallback: func(error) bool { return false }}
	attempt := func() os.FileInfo {
		done, err := p.old.Rejoin(ctx, opt)
		saved, _ := filepath.Glob(filepath.Join(done.Archived, "00000001*"))
		if err == nil || len(saved) == 0 {
			t.Fatalf("Rejoin = %+v, %v; want saved WAL, and a clone that fails", done, err)
		}
		info, err := os.Stat(saved[0])
		ok(t, err)
		return info
	}
	if first, second := attempt(), attempt(); !os.SameFile(first, second) {
		t.Errorf("the second attempt has copied %s again", first.Name())
	}
}

func TestACloneSaysHowFarItIs(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	p := failedOver(ctx, t, nil)
	p.diverge(ctx, t, crash)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	opt := p.options()
	opt.From = Reclone
	opt.Command = &CloneCommand{Args: []string{"sh", "-c", `head -c 3145728 /dev/zero >"$0/part"; sleep 600`, "%p"}}
	var progress progressLog
	opt.Progress = func(text string) {
		if progress.add(text); strings.HasPrefix(text, "cloning: 3 of") {
			cancel()
		}
	}
	if done, err := p.old.Rejoin(ctx, opt); err == nil {
		t.Errorf("Rejoin = %+v, want it cancelled", done)
	}
	progress.want(t, `cloning: 3 of about \d\d MB`)
}
