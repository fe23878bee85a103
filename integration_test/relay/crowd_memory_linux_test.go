package relay_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A thousand subscribers that have all WAL take little more memory than their sockets.
func TestAThousandIdleSubscribersTakeLittleMemory(t *testing.T) {
	tier.CI(t)
	crowd, most := 1000, int64(64<<10)
	if testing.Short() {
		crowd = 200
	}
	w := startFakeSource(t)
	end := w.flow(1 << 20)
	r := startRelayProcess(t, "crowded", w.conninfo())
	awaitListening(t, r.settings.Listen)
	first := startFakeStandby(t, r.conninfo("first"))
	first.arrived(end)
	before := memoryOf(t, r)
	subscribers := make([]*fakeStandby, crowd)
	var entering sync.WaitGroup
	entry := make(chan struct{}, 16)
	for n := range subscribers {
		entry <- struct{}{}
		entering.Go(func() {
			subscribers[n] = startFakeStandby(t, r.conninfo(fmt.Sprintf("s%d", n)))
			<-entry
		})
	}
	entering.Wait()
	end = w.flow(1 << 20)
	first.arrived(end)
	for _, s := range subscribers {
		s.arrived(end)
	}
	each := (memoryOf(t, r) - before) / int64(crowd)
	t.Logf("FIGURES %d subscribers, %d bytes of memory for each; %d MB in all", crowd, each, memoryOf(t, r)>>20)
	if each > most && !racing() {
		t.Errorf("each of %d subscribers takes %d bytes of memory, want at most %d", crowd, each, most)
	}
}

// memoryOf returns the resident memory of a relay's process in bytes.
func memoryOf(t testing.TB, r *relayProcess) (bytes int64) {
	t.Helper()
	status := must.ReadFile(t, fmt.Sprintf("/proc/%d/status", r.cmd.Process.Pid))
	for line := range strings.Lines(string(status)) {
		if rest, ok := strings.CutPrefix(line, "VmRSS:"); ok {
			_, err := fmt.Sscanf(rest, "%d", &bytes)
			pgtest.OK(t, err)
			return bytes << 10
		}
	}
	t.Fatalf("no VmRSS in\n%s", status)
	return 0
}
