package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A replica is cloned from a backup whose archive has a gap after one segment, so the copy passes all checks
// and never catches up.
func TestACopyFromABackupThatIsBehind(t *testing.T) {
	tier.Nightly(t)
	m, n1, n2 := foundTwo(t, async)
	backup := filepath.Join(filepath.Dir(n1.cfg.DataDir), "backup")
	run := func(script string) {
		t.Helper()
		cmd, err := pgctl.Command(t.Context(), "/", "sh", "-ec", script, "sh", backup, n1.cfg.serverConninfo(n1.cfg.Self), n1.cfg.DataDir, n1.pg.Binaries().Dir)
		must.OK(t, err)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	fill := func() {
		n1.exec("INSERT INTO t VALUES (1)")
		n1.exec("SELECT pg_switch_wal()")
		n1.exec("CHECKPOINT")
	}
	n1.exec("CREATE TABLE t (i int)")
	run(`"$4/pg_basebackup" -D "$1" -d "$2" -c fast -N -l old`)
	fill()
	run(`mkdir "$1.wal"; next=$(ls "$3/pg_wal" | grep -v '\.' | grep -A1 "$(ls "$1/pg_wal" | grep '^0' | tail -1)" | tail -1); cp "$3/pg_wal/$next" "$1.wal"`)
	fill()
	fill()
	m.wantRows(n1, 3)
	n1.keepNoWAL()
	n2.exec("ALTER SYSTEM SET restore_command = 'cp " + backup + ".wal/%f %p'")
	reinit := func(strandedFor time.Duration) {
		t.Helper()
		n2.halt()
		n1.halt() // its relay has the WAL in memory
		n1.start(m)
		n1.exec("CHECKPOINT")
		n2.cfg.CloneCommand, n2.cfg.strandedFor = []string{"cp", "-a", backup + "/.", "%p"}, strandedFor
		n2.start(m)
		await(t, "n2 streams", func() bool { return n2.Report().Streaming })
		must.OK(t, n2.Reinit(t.Context()))
		await(t, "n2 has the backup", func() bool { p := n2.promises.get(); return p.CatchUp.LSN != 0 && !p.CloneWanted })
	}

	// The node gives up on the backup, and copies the primary, once.
	reinit(time.Second)
	await(t, "n2 has copied the primary", func() bool { return n2.promises.get().CatchUp.LSN == 0 })
	if at, _ := n2.copier.stranded(); at != 0 {
		t.Errorf("the new data counts as stranded at %s, and would be cloned again", at)
	}
	m.wantRows(n1, 3)
	if label, err := os.ReadFile(filepath.Join(n2.cfg.DataDir, "backup_label.old")); err != nil || strings.Contains(string(label), "LABEL: old") {
		t.Errorf("n2 has the label %s, %v; want a copy of the primary", label, err)
	}

	// Until then it has no position for an election, also after a restart of its companion.
	reinit(time.Hour)
	await(t, "n2 has the rows of the archive", func() bool { return n2.count("t") == 1 })
	n2.halt()
	n2.start(m)
	if a := n2.Seal(t.Context(), 2); a.Sealed.Position.LSN != 0 || !strings.Contains(a.Sealed.Err, "copy by clone_command") {
		t.Errorf("Seal = %+v, want no position", a)
	}
}
