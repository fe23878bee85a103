package relay_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// pg_receivewal works with a relay as with a walsender. It writes the primary's WAL byte for byte,
// over segment switches and a failover, and keeps its connection.
func TestReceivewalWritesThePrimarysSegments(t *testing.T) {
	tier.Nightly(t)
	for name, slot := range map[string]string{"without a slot": "", "with a slot": "archive"} {
		t.Run(name, func(t *testing.T) {
			c := pgtest.New(t, pgtest.Options{Replicas: 1})
			ctx := pgtest.Context(t)
			n1, n2 := c.Nodes[0], c.Nodes[1]
			near := startRelay(t, n1.Server().Conninfo(""))
			r := startRelay(t, near.conninfo(""))
			pgbench(ctx, t, n1, "-i", "-q")
			archive := startReceivewal(t, r, slot)
			for range 3 {
				pgbench(ctx, t, n1, "-n", "-c", "2", "-t", "100")
				pgtest.OK(t, n1.Exec(ctx, "SELECT pg_switch_wal()"))
			}
			last := archive.awaitSegment(t, segmentBefore(ctx, t, n1))
			archive.compare(t, filepath.Join(harness.OwnServer(t, n1).Dir(), "pg_wal"), regexp.MustCompile(`^00000001[0-9A-F]{16}$`), last)

			pgtest.OK(t, n1.Exec(ctx, "CREATE TABLE last_of_timeline_1 ()"))
			awaitReplayed(t, n1, n2)
			pgtest.OK(t, c.Kill(n1))
			pgtest.OK(t, c.Promote(ctx, n2))
			source(t, near, n2)
			for range 2 {
				pgbench(ctx, t, n2, "-n", "-c", "2", "-t", "100")
				pgtest.OK(t, n2.Exec(ctx, "SELECT pg_switch_wal()"))
			}
			last = archive.awaitSegment(t, segmentBefore(ctx, t, n2))
			archive.compare(t, filepath.Join(harness.OwnServer(t, n2).Dir(), "pg_wal"), regexp.MustCompile(`^00000002([0-9A-F]{16}|\.history)$`), last)
			archive.end(t)
			if said := archive.said.String(); strings.Contains(said, "disconnected") || strings.Contains(said, "could not") {
				t.Errorf("pg_receivewal had to connect again:\n%s", said)
			}
			if files := archive.list(t); !slices.ContainsFunc(files, regexp.MustCompile(`^00000001[0-9A-F]{16}\.partial$`).MatchString) {
				t.Errorf("the last segment of timeline 1 is missing as .partial: %v", files)
			}
		})
	}
}

// A receivedWAL is a directory that pg_receivewal writes to.
type receivedWAL struct {
	dir   string
	cmd   *exec.Cmd
	ended chan error
	said  bytes.Buffer
}

// startReceivewal starts pg_receivewal, which streams from the relay. If slot is "", it streams
// without a slot.
func startReceivewal(t testing.TB, r *relayUnderTest, slot string) *receivedWAL {
	t.Helper()
	a := &receivedWAL{dir: t.TempDir(), ended: make(chan error, 1)}
	args := []string{"-D", a.dir, "--no-loop", "--verbose", "-s", "1", "-d", r.conninfo("archive")}
	if slot != "" {
		run(t.Context(), t, "pg_receivewal", "-d", r.conninfo("archive"), "--slot="+slot, "--create-slot")
		args = append(args, "--slot="+slot)
	}
	a.cmd = tool(context.Background(), t, "pg_receivewal", args...)
	a.cmd.Stdout, a.cmd.Stderr = &a.said, &a.said
	pgtest.OK(t, a.cmd.Start())
	go func() { a.ended <- a.cmd.Wait() }()
	t.Cleanup(func() { a.cmd.Process.Kill() }) // an error means that it has already ended
	return a
}

// end stops pg_receivewal like Ctrl-C.
func (a *receivedWAL) end(t testing.TB) {
	t.Helper()
	pgtest.OK(t, a.cmd.Process.Signal(syscall.SIGINT))
	if err := <-a.ended; err != nil {
		t.Errorf("pg_receivewal: %v\n%s", err, a.said.String())
	}
}

func (a *receivedWAL) list(t testing.TB) []string {
	t.Helper()
	entries, err := os.ReadDir(a.dir)
	pgtest.OK(t, err)
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// awaitSegment returns when this segment is complete.
func (a *receivedWAL) awaitSegment(t testing.TB, name string) string {
	t.Helper()
	harness.Await(t, "segment "+name+" to be received", func() bool {
		select {
		case err := <-a.ended:
			t.Fatalf("pg_receivewal ended: %v\n%s", err, a.said.String())
		default:
		}
		return harness.FileExists(filepath.Join(a.dir, name))
	})
	return name
}

// compare compares the received files with the files of the same name in dir. It skips files whose
// names do not match the regular expression.
func (a *receivedWAL) compare(t testing.TB, dir string, names *regexp.Regexp, last string) {
	t.Helper()
	compared := 0
	for _, name := range a.list(t) {
		if !names.MatchString(name) {
			continue
		}
		got := must.ReadFile(t, filepath.Join(a.dir, name))
		want := must.ReadFile(t, filepath.Join(dir, name))
		if !bytes.Equal(got, want) {
			t.Errorf("%s differs from the server's file: they have %d and %d bytes, and differ at byte %d", name, len(got), len(want), firstDifference(got, want))
		}
		compared++
	}
	if compared < 2 {
		t.Errorf("%d files were compared up to %s, want at least 2 of %v", compared, last, a.list(t))
	}
}

func firstDifference(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	return min(len(a), len(b))
}

// segmentBefore returns the name of the last complete segment of the primary. If the primary's WAL
// ends on a segment border, it returns the name of the segment before that one.
func segmentBefore(ctx context.Context, t testing.TB, n *pgtest.Node) string {
	t.Helper()
	const segmentSize = 16 << 20
	// For a position on a segment border, the result of pg_walfile_name depends on the version of
	// PostgreSQL. Subtract one more byte, so that the position is never on a border.
	before := harness.WrittenOn(ctx, t, n) - segmentSize - 1
	return harness.ValueOf[string](t, ctx, n, "SELECT pg_walfile_name($1::text::pg_lsn)", before.String())
}

// A relay refuses a base backup with a hint that names the server behind it. A copy of that server
// can stream from the relay at once.
func TestABaseBackupIsMadeAtTheServerBehindTheRelay(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	r := startRelay(t, primary.Server().Conninfo(""))
	pgbench(ctx, t, primary, "-i", "-q")
	for _, method := range []string{"none", "stream"} {
		out, err := tool(ctx, t, "pg_basebackup", "-D", filepath.Join(t.TempDir(), "copy"), "-X", method, "-d", r.conninfo("copy")).CombinedOutput()
		want := fmt.Sprintf("HINT:  Run pg_basebackup against the PostgreSQL server %s.", primary.DirectAddr())
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("pg_basebackup -X %s of a relay: %v\n%swant %s", method, err, out, want)
		}
	}
	local := harness.OwnServer(t, n2)
	pgtest.OK(t, local.Close())
	pgtest.OK(t, os.RemoveAll(local.Dir()))
	pgtest.OK(t, local.CloneFrom(ctx, primary.Server().Conninfo("copy")))
	pgtest.OK(t, local.SetStandby(r.conninfo("n2")))
	pgtest.OK(t, local.Start(ctx))
	pgbench(ctx, t, primary, "-n", "-c", "2", "-t", "100")
	awaitSame(ctx, t, primary, n2)
}
