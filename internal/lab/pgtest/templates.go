package pgtest

import (
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/ports"
)

// passwordVar is the environment variable with the superusers' password. All processes that copy
// the same data directories need the same password.
const passwordVar = "HELIOS_TEST_PASSWORD"

// Templates are data directories that many test processes copy. Creating one takes half a second of
// processor time.
type Templates struct {
	dir    string // "" without PostgreSQL on this machine
	reaper *os.File
	env    []string
	tests  atomic.Int64
}

//go:embed initdb.sh
var initdbScript string

// KeepTemplates creates a directory for templates. Test processes with the environment of
// [Templates.Env] create their servers from these templates.
func KeepTemplates() (*Templates, error) {
	binaries, err := pgctl.FindBinaries()
	if errors.Is(err, pgctl.ErrNoPostgres) {
		return new(Templates), nil
	}
	if err != nil {
		return nil, err
	}
	var place localRun
	if err := place.makeDirLocked(); err != nil {
		return nil, err
	}
	t := &Templates{dir: place.dir, reaper: place.reaper}
	programs := filepath.Join(t.dir, "bin")
	if err := t.link(binaries.Dir, programs); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	t.env = append(os.Environ(), "HELIOS_PG_BIN="+programs, passwordVar+"="+rand.Text())
	return t, nil
}

// link creates a directory with links to PostgreSQL's programs, except initdb. Instead of initdb,
// the directory contains the script initdb.sh, which copies a template.
func (t *Templates) link(binaries, programs string) error {
	entries, err := os.ReadDir(binaries)
	if err != nil {
		return err
	}
	if err := os.Mkdir(programs, 0o755); err != nil {
		return err
	}
	for _, e := range entries {
		if e.Name() != "initdb" {
			err = errors.Join(err, os.Symlink(filepath.Join(binaries, e.Name()), filepath.Join(programs, e.Name())))
		}
	}
	script := strings.NewReplacer("@initdb@", filepath.Join(binaries, "initdb"), "@templates@", t.dir).Replace(initdbScript)
	return errors.Join(err, os.WriteFile(filepath.Join(programs, "initdb"), []byte(script), 0o755))
}

// Env returns the environment for the process of one test, and a function that reports afterwards
// whether the test has started servers.
func (t *Templates) Env() (env []string, started func() bool) {
	if t.dir == "" {
		return os.Environ(), func() bool { return false }
	}
	mark := filepath.Join(t.dir, "test"+strconv.FormatInt(t.tests.Add(1), 10))
	return append(slices.Clip(t.env), ports.StartedVar+"="+mark), func() bool {
		_, err := os.Stat(mark)
		return err == nil
	}
}

// Close removes the templates.
func (t *Templates) Close() error {
	if t.dir == "" {
		return nil
	}
	if err := errors.Join(os.RemoveAll(t.dir), t.reaper.Close()); err != nil {
		return fmt.Errorf("pgtest: templates: %w", err)
	}
	return nil
}

// newPassword returns the superusers' password.
func newPassword() string {
	if shared := os.Getenv(passwordVar); shared != "" {
		return shared
	}
	return rand.Text()
}
