package agent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestAPromiseSurvivesARestart(t *testing.T) {
	tier.Quick(t)
	dir := filepath.Join(t.TempDir(), "state")
	p, err := openPromises(dir)
	must.OK(t, err)
	if got := p.get(); got != (promise{}) {
		t.Errorf("a new directory contains the promise %+v", got)
	}
	want := promise{Sealed: 7, Epoch: 6, Primary: "n1", PrimaryEpoch: 3}
	must.OK(t, p.change(func(p *promise) { *p = want }))
	again, err := openPromises(dir)
	must.OK(t, err)
	if got := again.get(); got != want {
		t.Errorf("promise after a restart = %+v, want %+v", got, want)
	}
	if got := want.newest(); got != 7 {
		t.Errorf("newest epoch of %+v = %d, want 7", want, got)
	}
}

func TestAPromiseThatCannotBeWrittenIsNotMade(t *testing.T) {
	tier.Quick(t)
	dir := filepath.Join(t.TempDir(), "state")
	p, err := openPromises(dir)
	must.OK(t, err)
	must.OK(t, os.RemoveAll(dir))
	if err := p.change(func(p *promise) { p.Sealed = 1 }); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("change without a directory = %v, want %v", err, os.ErrNotExist)
	}
	if got := p.get(); got != (promise{}) {
		t.Errorf("promise after a failed change = %+v, want none", got)
	}
}

func TestADamagedPromiseFileIsAnError(t *testing.T) {
	tier.Quick(t)
	dir := t.TempDir()
	must.OK(t, os.WriteFile(filepath.Join(dir, promiseFile), []byte(`{"sealed":`), 0o600))
	if _, err := openPromises(dir); err == nil {
		t.Error("openPromises returned no error for a damaged file")
	}
}
