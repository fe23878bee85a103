package pgctl

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/heliosdb/helios/internal/companion/datadir"
)

// programs chooses the installation for a major version of PostgreSQL. It is safe for concurrent use.
type programs struct {
	given Binaries
	dir   string // the data directory

	mu    sync.Mutex
	found Binaries     // the result of the last search
	last  installation // the result of installed
}

// of returns the installation for a major version; 0 means any.
func (p *programs) of(major int) (Binaries, error) {
	if major == 0 || major == p.given.Major() {
		return p.given, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.found.Major() == major {
		return p.found, nil
	}
	b, ok := newest(filepath.SplitList(p.given.Others), major)
	if p.given.Searched {
		b, ok = search(major)
	}
	switch {
	case ok:
		p.found = b
		return b, nil
	case p.given.Searched:
		return p.given, fmt.Errorf("it needs PostgreSQL %d, which was not found on this machine; install it, or set pg_bin to its programs", major)
	}
	return p.given, fmt.Errorf("it needs PostgreSQL %d, but the programs in %s are those of PostgreSQL %d; "+
		"set pg_bin to the programs of PostgreSQL %[1]d, or remove pg_bin and HELIOS_PG_BIN", major, p.given.Dir, p.given.Major())
}

// Binaries returns the PostgreSQL installation for the version of the server's data. If there is no
// data, or no such installation, it returns that of the Config.
func (i *Instance) Binaries() Binaries { return i.programs.ofData() }

// ofData implements [Instance.Binaries].
func (p *programs) ofData() Binaries {
	b, _ := p.of(datadir.Major(p.dir)) // checkPrograms reports the error
	return b
}

// checkPrograms returns an error if no installation fits the server's data.
func (i *Instance) checkPrograms() error {
	if _, err := i.programs.of(datadir.Major(i.cfg.Dir)); err != nil {
		return fmt.Errorf("the data in %s cannot be used: %w", i.cfg.Dir, err)
	}
	return nil
}

// An installation is the version of the program postgres, as long as its file does not change.
type installation struct {
	file    os.FileInfo
	version int
}

// installed returns the version that the programs in b have now; 0 if they do not run.
func (p *programs) installed(b Binaries) int {
	file, err := os.Stat(b.Program("postgres"))
	if err != nil {
		return 0
	}
	p.mu.Lock()
	last := p.last
	p.mu.Unlock()
	if last.file != nil && os.SameFile(last.file, file) && last.file.ModTime().Equal(file.ModTime()) {
		return last.version
	}
	now, err := inspect(b.Dir)
	if err != nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = installation{file, now.Version}
	return now.Version
}
