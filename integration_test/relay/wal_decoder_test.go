package relay_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/testkit/walfake"
	"github.com/heliosdb/helios/wal"
)

// simply() executes statements one by one with the simple protocol, like psql.
func simply(t testing.TB, ctx context.Context, conn *pgx.Conn, statements ...string) {
	t.Helper()
	for _, sql := range statements {
		if _, err := conn.PgConn().Exec(ctx, sql).ReadAll(); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
}

// A server writes WAL records of as many kinds as possible. helios and the server's own pg_waldump
// must decode them in the same way.
func TestTheLogIsReadAsItsServerReadsIt(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Settings: map[string]string{
		"wal_level": "logical", "max_prepared_transactions": "10", "track_commit_timestamp": "on", "autovacuum": "off",
		"shared_buffers": "64MB", "synchronous_commit": "off",
	}})
	server := harness.OwnServer(t, c.Primary())
	writeAllKinds(t, c.Primary())
	writeLoad(t, c.Primary(), server)
	restartInManyWays(t, c)
	compareWithDump(t, server)
}

// writeAllKinds makes a server write the kinds of records that need one or two clients.
func writeAllKinds(t testing.TB, n *pgtest.Node) {
	t.Helper()
	ctx := pgtest.Context(t)
	conn := n.Conn(t)
	for _, part := range walKinds {
		if harness.Major >= part.since {
			simply(t, ctx, conn, part.sql...)
		}
	}
	lockTogether(t, ctx, n)
	backUp(t, ctx, conn)
}

// writeLoad copies rows into a server, and lets several clients change them at once.
func writeLoad(t testing.TB, n *pgtest.Node, server *pgtest.LocalServer) {
	t.Helper()
	ctx := pgtest.Context(t)
	rows := pgx.CopyFromSlice(3000, func(i int) ([]any, error) { return []any{2000000 + i, 1}, nil })
	_, err := n.Conn(t).CopyFrom(ctx, pgx.Identifier{"heap"}, []string{"id", "n"}, rows)
	pgtest.OK(t, err)
	for _, args := range [][]string{{"-i", "-q"}, {"-n", "-c", "2", "-t", "200"}} {
		harness.OutputOf(t, harness.PostgresCommand(ctx, server.Binaries(), "pgbench", append(args, server.ConnString())...))
	}
}

// restartInManyWays crashes the primary, restarts it with another setting, and stops it.
func restartInManyWays(t testing.TB, c *pgtest.Cluster) {
	t.Helper()
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Kill(c.Primary()))
	pgtest.OK(t, c.Start(ctx, c.Primary()))
	pgtest.OK(t, c.Configure(ctx, c.Primary(), map[string]string{"max_locks_per_transaction": "70"}))
	pgtest.OK(t, c.Restart(ctx, c.Primary()))
	pgtest.OK(t, c.Stop(ctx, c.Primary(), pgctl.Fast))
}

// lockTogether lets several sessions lock the same rows, also while another session is changing
// these rows.
func lockTogether(t testing.TB, ctx context.Context, n *pgtest.Node) {
	t.Helper()
	a, b := n.Conn(t), n.Conn(t)
	simply(t, ctx, a, "BEGIN", "SELECT * FROM heap WHERE id < 30 FOR SHARE")
	simply(t, ctx, b, "BEGIN", "SELECT * FROM heap WHERE id < 30 FOR KEY SHARE", "COMMIT")
	simply(t, ctx, a, "COMMIT", "BEGIN", "UPDATE heap SET n = n + 1 WHERE id < 30", "SAVEPOINT s", "UPDATE heap SET n = n + 1 WHERE id < 10")
	simply(t, ctx, b, "BEGIN", "SELECT * FROM heap WHERE id < 30 FOR KEY SHARE")
	simply(t, ctx, a, "COMMIT")
	simply(t, ctx, b, "SELECT * FROM heap WHERE id < 30 FOR KEY SHARE", "COMMIT", "VACUUM FREEZE heap")
}

// backUp begins and ends a backup without copying anything.
func backUp(t testing.TB, ctx context.Context, conn *pgx.Conn) {
	t.Helper()
	begin, end := "SELECT pg_backup_start('b', true)", "SELECT pg_backup_stop(false)"
	if harness.Major < 15 {
		begin, end = "SELECT pg_start_backup('b', true, false)", "SELECT pg_stop_backup(false, false)"
	}
	simply(t, ctx, conn, begin, end)
}

// compareWithDump decodes the WAL of a stopped server, and compares each record with the output of
// pg_waldump.
func compareWithDump(t testing.TB, server *pgtest.LocalServer) {
	t.Helper()
	ctx := pgtest.Context(t)
	dir := filepath.Join(server.Dir(), "pg_wal")
	files, err := filepath.Glob(filepath.Join(dir, "00000001????????????????"))
	pgtest.OK(t, err)
	_, start, err := wal.SegmentSize(wal.DefaultSegmentSize).Parse(filepath.Base(files[0]))
	pgtest.OK(t, err)
	cmd := harness.PostgresCommand(ctx, server.Binaries(), "pg_waldump", files[0], files[len(files)-1])
	var complaint bytes.Buffer
	cmd.Stderr = &complaint
	out, err := cmd.StdoutPipe()
	pgtest.OK(t, err)
	pgtest.OK(t, cmd.Start())
	theirs := bufio.NewScanner(out)
	theirs.Buffer(nil, 10<<20)
	records, kinds, decoder := 0, map[string]int{}, wal.NewDecoder(start)
	for _, file := range files {
		segment := must.ReadFile(t, file)
		decoder.Feed(segment)
		for r := decoder.Next(); r != nil; r = decoder.Next() {
			if !theirs.Scan() {
				cmd.Wait()
				t.Fatalf("record %d is %s, but pg_waldump has no more records: %s", records, r, &complaint)
			}
			if !sameRecord(r, theirs.Text()) {
				t.Fatalf("record %d:\n got %s\nwant %s", records, r, theirs.Text())
			}
			records++
			kinds[r.Manager.String()+"/"+r.Operation()]++
		}
	}
	end, ok := decoder.Err().(*wal.EndError) //nolint:errorlint // it is never wrapped
	if theirs.Scan() || !ok {
		t.Errorf("the WAL ends with %v, want an EndError; the next record of pg_waldump is %q", decoder.Err(), theirs.Text())
	} else if cmd.Wait(); !strings.Contains(complaint.String(), end.LSN.String()) && !strings.Contains(complaint.String(), fmt.Sprintf("%X/%08X", uint64(end.LSN)>>32, uint32(end.LSN))) {
		t.Errorf("the WAL ends at %s, want the same from pg_waldump: %s", end.LSN, complaint.String())
	}
	t.Logf("PostgreSQL %d: %d records of %d kinds are the same", harness.Major, records, len(kinds))
	if len(kinds) < 95 {
		t.Errorf("the WAL has only %d kinds of records, want at least 95: %v", len(kinds), kinds)
	}
}

// sameRecord reports whether a line of pg_waldump describes r. The line also has a description
// between the operation and the blocks. Of this description, only the time of a commit or abort is
// compared.
func sameRecord(r *wal.Record, line string) bool {
	head, blocks, _ := strings.Cut(r.String(), ", blkref #")
	rest, ok := strings.CutPrefix(line, head+" ")
	if !ok {
		return false
	}
	_, theirs, _ := strings.Cut(rest, ", blkref #")
	if theirs != blocks {
		return false
	}
	if end, ok := r.TransactionEnd(); ok {
		return strings.Contains(rest, end.Time.Format("2006-01-02 15:04:05.000000 UTC")) && end.Committed == strings.Contains(head, "COMMIT")
	}
	return true
}

// The test writes WAL records with every manager and info value. helios must use the same names for
// their operations as pg_waldump.
func TestEveryOperationHasTheNameThatPgWaldumpUses(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	server := harness.OwnServer(t, c.Primary())
	log := walfake.New(harness.Major, 0x1000000)
	for number := range 256 {
		for info := 0; info < 256; info += 16 {
			m := wal.Manager(number)
			if known := m <= wal.ManagerLogicalMessage || (number >= 128 && harness.Major >= 15); !known || (m == wal.ManagerXLOG && info == 0x40) {
				continue // a SWITCH record would end the segment
			}
			log.Append(walfake.Record{Manager: m, Info: uint8(info), Body: walfake.Main(make([]byte, 64))})
		}
	}
	dir := t.TempDir()
	pgtest.OK(t, os.WriteFile(filepath.Join(dir, "000000010000000000000001"), log.Segment(), 0o600))
	cmd := harness.PostgresCommand(pgtest.Context(t), server.Binaries(), "pg_waldump", "--stats=record", filepath.Join(dir, "000000010000000000000001"))
	out, _ := cmd.Output() // pg_waldump reports an error at the end of the WAL
	want := map[string]bool{}
	for line := range strings.Lines(string(out)) {
		if name, _, ok := strings.Cut(strings.TrimLeft(line, " "), "  "); ok && strings.Contains(name, "/") {
			want[name] = true
		}
	}
	got := map[string]bool{}
	decoder := wal.NewDecoder(0x1000000)
	decoder.Feed(log.Bytes())
	for r := decoder.Next(); r != nil; r = decoder.Next() {
		if r.Manager == wal.ManagerTransaction && strings.HasPrefix(r.Operation(), "UNKNOWN") {
			continue // pg_waldump's statistics ignore bit 0x80 of Info
		}
		name := r.Manager.String() + "/" + r.Operation()
		got[name] = true
		if !want[name] {
			t.Errorf("%s is not a name that pg_waldump %d uses", name, harness.Major)
		}
	}
	if len(got) < 300 || decoder.Err() != nil {
		t.Errorf("%d names, error %v; want at least 300; pg_waldump has %d: %s", len(got), decoder.Err(), len(want), out)
	}
	t.Logf("PostgreSQL %d: %d names are the same", harness.Major, len(got))
}
