package pgctl

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// A replica has all WAL of timeline 1, and has begun to stream the first segment of timeline 2. The
// primary is gone at its next start.
func TestAReplicaStartsWithAnIncompleteFirstSegment(t *testing.T) {
	tier.CI(t)
	for name, tt := range map[string]struct {
		tier   func(testing.TB)
		damage func(segment []byte, fork int)
		rows   string
	}{
		"killed before it wrote":        {tier.Nightly, func(s []byte, _ int) { clear(s) }, "1"},
		"killed within the last record": {tier.CI, func(s []byte, fork int) { clear(s[fork-96:]) }, "1"},
		"a power loss has left a gap":   {tier.CI, func(s []byte, fork int) { clear(s[fork-3*wal.PageSize : fork-2*wal.PageSize]) }, "2"},
	} {
		t.Run(name, func(t *testing.T) {
			tt.tier(t)
			ctx := testContext(t)
			p := failedOver(ctx, t, nil)
			replica := replicaAtTheFork(ctx, t, p)
			p.promote(ctx, t)
			ok(t, p.now.Kill())
			const size = wal.SegmentSize(16 << 20)
			history, first := p.took.Timeline.HistoryFile(), size.Name(p.took.Timeline, p.took.SwitchLSN)
			ok(t, replica.user.Install(filepath.Join(p.now.WAL().Path(), history), filepath.Join(replica.WAL().Path(), history)))
			segment, err := os.ReadFile(filepath.Join(p.now.WAL().Path(), first))
			ok(t, err)
			tt.damage(segment, int(p.took.SwitchLSN-size.Start(p.took.SwitchLSN)))
			ok(t, replica.user.WriteFile(filepath.Join(replica.WAL().Path(), first), string(segment)))

			ok(t, replica.Start(ctx))
			await(ctx, t, replica, "SELECT (pg_last_wal_replay_lsn() >= '"+p.took.SwitchLSN.String()+"')::text", "true")
			await(ctx, t, replica, "SELECT count(*)::text FROM t", tt.rows)
			ok(t, replica.Promote(ctx))
		})
	}
}

// replicaAtTheFork stops the old primary of p, and returns a second replica that has crashed with all its WAL.
func replicaAtTheFork(ctx context.Context, t *testing.T, p pair) *Instance {
	t.Helper()
	replica := newDetached(t, "replica")
	ok(t, replica.Clone(ctx, p.old))
	ok(t, replica.SetStandby(p.old.ConnString()))
	ok(t, replica.Start(ctx))
	await(ctx, t, p.old, streaming, "2")
	run(ctx, t, p.old, "CREATE TABLE filler AS SELECT generate_series(1, 30000)")
	ok(t, p.old.Stop(ctx, Fast)) // it waits until both replicas have flushed its WAL
	ok(t, replica.Kill())
	return replica
}

func TestOnlyGapsOfFirstSegmentsAreFilled(t *testing.T) {
	tier.Quick(t)
	const (
		one, two, three    = "000000010000000000000005", "000000020000000000000005", "000000030000000000000005"
		history2, history3 = "00000002.history", "00000003.history"
		at4                = "1 0/5000004 x\n"
	)
	type files = map[string]string
	for name, tt := range map[string]struct{ have, changed files }{
		"complete":                    {files{history2: at4, one: "abcdef", two: "abcdEF"}, nil},
		"cut off":                     {files{history2: at4, one: "abcdef", two: "ab\x00\x00\x00\x00"}, files{two: "abcd\x00\x00"}},
		"a gap":                       {files{history2: at4, one: "abcdef", two: "a\x00cdEF"}, files{two: "abcdEF"}},
		"the original is incomplete":  {files{history2: at4, one: "ab\x00\x00\x00\x00", two: "abcdEF"}, nil},
		"the original is recycled":    {files{history2: at4, one: "uvwxyz", two: "a\x00cdEF"}, nil},
		"the original is short":       {files{history2: at4, one: "ab", two: "a\x00cdEF"}, nil},
		"no original":                 {files{history2: at4, two: "a\x00cdEF"}, nil},
		"no copy":                     {files{history2: at4, one: "abcdef"}, nil},
		"an invalid history":          {files{history2: "x", one: "abcdef", two: "a\x00cdEF"}, nil},
		"a switch between segments":   {files{history2: "1 0/5000000 x\n", one: "abcdef", two: "\x00\x00"}, nil},
		"the first timeline is not 1": {files{history3: "2 0/5000004 x\n", two: "abcdef", three: "a\x00cdEF"}, files{three: "abcdEF"}},
		"a timeline that was given up": {
			files{history2: "1 0/5000002 x\n", history3: at4, one: "abcdef", two: "abCDEF", three: "a\x00\x00\x00"}, files{three: "abcd"},
		},
		"a parent without WAL": {files{history3: at4 + "2 0/5000004 x\n", one: "abcdef", three: "a\x00\x00\x00"}, files{three: "abcd"}},
		"two switches in a segment": {
			files{history2: at4, history3: at4 + "2 0/5000005 x\n", one: "abcdef", two: "a\x00cdEF", three: "\x00\x00\x00\x00\x00\x00"},
			files{two: "abcdEF", three: "abcdE\x00"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			i := newInstance(t, "n1")
			ok(t, os.MkdirAll(i.WAL().Path(), 0o700))
			for file, text := range tt.have {
				ok(t, WriteFile(filepath.Join(i.WAL().Path(), file), text))
			}
			copies, err := i.reader.segmentCopies(16 << 20)
			ok(t, err)
			for _, s := range copies {
				ok(t, i.completeCopy(s))
			}
			want := maps.Clone(tt.have)
			maps.Copy(want, tt.changed)
			for file, text := range want {
				if got, err := os.ReadFile(filepath.Join(i.WAL().Path(), file)); err != nil || string(got) != text {
					t.Errorf("%s = %q, %v, want %q", file, got, err, text)
				}
			}
		})
	}
}
