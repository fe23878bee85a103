package walarchive

import (
	"os"
	"slices"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal"
)

func TestMissingFollowsTheTimelineHistory(t *testing.T) {
	// Timeline 2 is foreign. Timeline 3 begins inside segment 3, timeline 4 at the start of segment 5.
	history := wal.History{{Timeline: 3, LSN: 0x3000100}, {Timeline: 4, LSN: 0x5000000}}
	complete := map[string]string{
		"00000002.history":         "1\t0/3000000\tdrill\n",
		"00000003.history":         "1\t0/3000100\tfailover\n",
		"00000004.history":         "1\t0/3000100\tfailover\n3\t0/5000000\tfailover\n",
		"000000010000000000000002": "",
		"000000020000000000000003": "",
		"000000030000000000000003": "",
		"000000030000000000000004": "",
		"000000040000000000000005": "",
	}
	for _, tt := range []struct{ name, file, content string }{
		{name: "complete"},
		{name: "first segment", file: "000000010000000000000002"},
		{name: "segment of a switch point", file: "000000030000000000000003"},
		{name: "segment before a switch point", file: "000000030000000000000004"},
		{name: "last segment", file: "000000040000000000000005"},
		{name: "history file", file: "00000004.history"},
		{name: "history file of a foreign timeline", file: "00000003.history", content: "1\t0/3000000\tdrill\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := &Archive{dir: t.TempDir(), first: wal.Position{Timeline: 1, LSN: 0x2000028}}
			must.OK(t, os.Mkdir(a.path("wal"), 0o700))
			var want []string
			for name, content := range complete {
				if name == tt.file {
					if want, content = []string{name}, tt.content; content == "" {
						continue
					}
				}
				must.OK(t, os.WriteFile(a.path("wal", name), []byte(content), 0o600))
			}
			if got := a.Missing(wal.Position{Timeline: 4, LSN: 0x6000100}, history); !slices.Equal(got, want) {
				t.Errorf("Missing = %v, want %v", got, want)
			}
		})
	}
}
