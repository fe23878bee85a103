package agent

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/stored"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestPromisesOfEarlierReleasesAreRead(t *testing.T) {
	tier.Quick(t)
	stored.Each(t, func(t *testing.T, files string) {
		text := must.ReadFile(t, filepath.Join(files, promiseFile))
		dir := t.TempDir()
		must.OK(t, os.WriteFile(filepath.Join(dir, promiseFile), text, 0o600))
		p, err := openPromises(dir)
		must.OK(t, err)
		// n2 was a standby of epoch 1 and became the primary of epoch 2.
		want := promise{Sealed: 2, Epoch: 2, Primary: "n2", PrimaryEpoch: 2, WALEpoch: 2}
		if got := p.get(); got != want {
			t.Errorf("stored promise = %+v, want %+v", got, want)
		}
	})
}
