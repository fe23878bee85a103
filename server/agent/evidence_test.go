package agent

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

func TestAServerLacksOnlyMarksThatAreNotInItsHistory(t *testing.T) {
	tier.Quick(t)
	const size, at = wal.SegmentSize(1 << 20), wal.LSN(3<<20 + 200)
	segment := func(start wal.LSN, content byte) string {
		data := make([]byte, size)
		binary.LittleEndian.PutUint64(data[8:], uint64(size.Start(start)))
		data[100] = content
		return string(data)
	}
	serverWith := func(files map[string]string) *walFiles {
		w := &walFiles{dataDir: t.TempDir()}
		pgtest.OK(t, os.Mkdir(w.dir(), 0o700))
		for name, content := range files {
			pgtest.OK(t, os.WriteFile(filepath.Join(w.dir(), name), []byte(content), 0o600))
		}
		return w
	}
	same, old, promoted := segment(at, 'a'), size.Name(1, at), size.Name(2, at)
	mark := serverWith(map[string]string{old: same}).mark(wal.Position{Timeline: 1, LSN: at}, 0)
	for name, tt := range map[string]struct {
		files map[string]string
		own   wal.Timeline
		lacks bool
	}{
		"the same WAL":        {map[string]string{old: same}, 1, false},
		"other WAL":           {map[string]string{old: segment(at, 'b')}, 1, true},
		"only older WAL":      {map[string]string{size.Name(1, at-1<<20): segment(at-1<<20, 'a')}, 1, true},
		"only newer WAL":      {map[string]string{size.Name(1, at+1<<20): segment(at+1<<20, 'a')}, 1, false},
		"no WAL":              {nil, 1, true},
		"a promotion after":   {map[string]string{old + ".partial": same, promoted: same, "00000002.history": "1\t0/300100\n"}, 2, false},
		"a promotion earlier": {map[string]string{old: same, promoted: same, "00000002.history": "1\t0/300080\n"}, 2, true},
	} {
		if why := serverWith(tt.files).lacks([]failover.Mark{mark}, tt.own); (why != "") != tt.lacks {
			t.Errorf("%s: lacks = %q, want a reason: %v", name, why, tt.lacks)
		}
	}
}
