package pgctl

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// A standby is promoted, and another standby follows it to timeline 2. Then the old primary
// continues on timeline 1. The other standby must follow the old primary, although timeline 2 is
// newer.
func TestReplicaLeavesATimelineThatWasGivenUp(t *testing.T) {
	tier.Nightly(t)
	for name, tt := range map[string]struct {
		writes string // what the promoted standby executes
		end    func(context.Context, *Instance) error
	}{
		"crashed before it wrote to the data files": {"INSERT INTO t VALUES (8)", crash},
		"crashed after a restartpoint": {"INSERT INTO t VALUES (8); CHECKPOINT", func(ctx context.Context, i *Instance) error {
			run(ctx, t, i, "CHECKPOINT")
			return i.Kill()
		}},
		"stopped in order": {"INSERT INTO t VALUES (8)", stopFast},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := testContext(t)
			p := failedOver(ctx, t, nil)
			other := newDetached(t, "other")
			ok(t, other.Clone(ctx, p.old))
			ok(t, other.SetStandby(p.now.ConnString()))
			ok(t, other.Start(ctx))
			run(ctx, t, p.old, "INSERT INTO t VALUES (7)") // so that the fork is inside a segment
			await(ctx, t, other, "SELECT count(*)::text FROM t", "2")
			ok(t, p.old.Kill())
			took, err := p.now.TakeOver(ctx, nil)
			ok(t, err)
			run(ctx, t, p.now, tt.writes)
			await(ctx, t, other, "SELECT count(*)::text FROM t", "3")
			ok(t, tt.end(ctx, other))
			ok(t, p.now.Kill())
			ok(t, p.old.Start(ctx))
			run(ctx, t, p.old, "DELETE FROM t WHERE x = 7; INSERT INTO t VALUES (2)")

			back := pair{old: other, now: p.old}
			opt := RejoinOptions{Source: p.old.ConnString(), Primary: p.old.ConnString(), Target: 1, From: Rewind}
			if done := back.rejoin(ctx, t, opt, Rewind); done.Fork != took.SwitchLSN || done.Archived == "" {
				t.Errorf("Rejoin = %+v, want the fork at %s and the WAL after it saved", done, took.SwitchLSN)
			}
			ok(t, other.Kill())
			ok(t, other.Start(ctx))
			await(ctx, t, other, "SELECT string_agg(x::text, ' ' ORDER BY x) FROM t", "1 2 3")
		})
	}
}

func TestForeignFiles(t *testing.T) {
	tier.Quick(t)
	const (
		segment1, segment2, segment3 = "000000010000000000000005", "000000020000000000000005", "000000030000000000000005"
		history2, history3           = "00000002.history", "00000003.history"
		two                          = "1 0/5000100 x\n"
	)
	for name, tt := range map[string]struct {
		files   map[string]string
		at      wal.Timeline // of the server's data
		target  wal.Timeline
		history string // of the target
		want    []string
	}{
		"timelines on the path":                          {map[string]string{segment1: "", segment2: "", history2: two}, 2, 2, two, nil},
		"a newer timeline than the target":               {map[string]string{segment1: "", segment2: "", history2: two}, 1, 1, "", []string{segment2, history2}},
		"a timeline that began elsewhere":                {map[string]string{segment1: "", segment2: "", history2: "1 0/5000080 x\n"}, 1, 2, two, []string{segment2, history2}},
		"a segment without a history":                    {map[string]string{segment1: "", segment2: ""}, 1, 2, two, []string{segment2}},
		"a timeline that the path skips":                 {map[string]string{segment1: "", segment2: "", history2: two}, 1, 3, "1 0/5000200 x\n", []string{segment2, history2}},
		"a cluster whose first timeline is not 1":        {map[string]string{segment2: "", segment3: "", history3: "2 0/5000100 x\n"}, 3, 3, "2 0/5000100 x\n", nil},
		"a cluster that is on its first timeline, not 1": {map[string]string{segment2: "", segment3: ""}, 3, 3, "", nil},
	} {
		t.Run(name, func(t *testing.T) {
			i := newInstance(t, "n1")
			dir := filepath.Join(i.Dir(), "pg_wal")
			ok(t, os.MkdirAll(dir, 0o700))
			for file, text := range tt.files {
				ok(t, WriteFile(filepath.Join(dir, file), text))
			}
			history, err := wal.ParseHistory(tt.target, []byte(tt.history))
			ok(t, err)
			got, err := i.reader.foreignFiles(RejoinOptions{Target: tt.target, History: history}, LocalData{Position: wal.Position{Timeline: tt.at}})
			if err != nil || !slices.Equal(got, tt.want) {
				t.Errorf("foreignFiles = %q, %v; want %q", got, err, tt.want)
			}
		})
	}
}
