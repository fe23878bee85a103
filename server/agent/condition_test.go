package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

func TestOnlyARefusalOfEveryClientCountsAgainstAServer(t *testing.T) {
	tier.Quick(t)
	for code, want := range map[string]bool{"57P03": true, "58P01": true, "53100": true, "53300": false, "28000": false, "28P01": false, "3D000": false} {
		got, ok := admissionOf(fmt.Errorf("connect: %w", &pgconn.PgError{Code: code, Message: "no"}))
		if !ok || (got.refusal != "") != want || (got.denial != "") == want {
			t.Errorf("admissionOf(%s) = %+v, %v, want a refusal of every client: %v", code, got, ok, want)
		}
	}
	if got, ok := admissionOf(syscall.ENOENT); ok {
		t.Errorf("admissionOf(a missing socket) = %+v, want no result", got)
	}
}

func TestCommitsAreStalledWhenStandbysConfirmNothing(t *testing.T) {
	tier.Quick(t)
	type look struct {
		head, flushed wal.LSN
		want          bool
	}
	for name, looks := range map[string][]look{ // one look a second
		"idle":                      {{5, 5, false}, {5, 5, false}, {5, 5, false}, {6, 5, false}},
		"slow standbys":             {{10, 1, false}, {20, 2, false}, {30, 3, false}, {40, 4, false}},
		"a frozen standby":          {{5, 5, false}, {6, 5, false}, {6, 5, false}, {6, 5, true}, {6, 6, false}},
		"no standby, while idle":    {{5, 5, false}, {5, 0, false}, {5, 0, false}, {5, 0, true}, {5, 5, false}},
		"connects and gets nothing": {{6, 5, false}, {6, 0, false}, {6, 5, true}},
	} {
		var s stallDetector
		for i, l := range looks {
			if got := s.update(l.head, l.flushed, time.Duration(i)*time.Second); got != l.want {
				t.Errorf("%s: look %d: stalled = %v, want %v", name, i, got, l.want)
			}
		}
	}
}

func TestAMissingWALDirectoryMakesANodeUnusable(t *testing.T) {
	tier.Quick(t)
	dir := t.TempDir()
	pgtest.OK(t, os.WriteFile(filepath.Join(dir, "PG_VERSION"), nil, 0o600))
	pgtest.OK(t, os.Symlink(filepath.Join(dir, "gone"), filepath.Join(dir, "pg_wal")))
	if d := readDisks(dir, dir); d.unusable == "" || d.dataFull != "" {
		t.Errorf("readDisks = %+v, want only the WAL directory to be unusable", d)
	}
}
