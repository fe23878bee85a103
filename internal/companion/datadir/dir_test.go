package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgctl/account"
)

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newDir returns a data directory that does not exist yet.
func newDir(t *testing.T, name string) *Dir {
	t.Helper()
	user, err := account.Server()
	ok(t, err)
	path := filepath.Join(t.TempDir(), name)
	return New(name, path, path+".pgctl", user)
}

// settle does what the next process does after a crash.
func settle(d *Dir) error {
	if !d.Unsettled() {
		return nil
	}
	if err := d.FinishClone(); err != nil {
		return err
	}
	return d.DropPartialCopy()
}

func TestDiscardLeavesOnlyLostAndFound(t *testing.T) {
	d := newDir(t, "n1")
	makeData(t, d.Path())
	ok(t, errors.Join(os.Mkdir(filepath.Join(d.Path(), LostFound), 0o700), d.Discard()))
	left, err := filepath.Glob(d.Path() + "/*")
	if want := []string{filepath.Join(d.Path(), LostFound)}; err != nil || !slices.Equal(left, want) {
		t.Errorf("files after Discard = %q, %v; want %q", left, err, want)
	}
}
