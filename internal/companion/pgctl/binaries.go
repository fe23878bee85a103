package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/companion/pgctl/account"
)

// ErrNoPostgres means that no PostgreSQL programs were found on this machine.
var ErrNoPostgres = errors.New("pgctl: no PostgreSQL found on this machine")

// Binaries is a directory with the programs of one PostgreSQL release.
type Binaries struct {
	Dir     string // contains postgres, initdb and pg_ctl
	Version int    // in the format of server_version_num, such as 150018
	// Searched is true if Dir was found by a search. An [Instance] then uses another installation for data
	// of another major version.
	Searched bool
	// Others are the directories of installations for other major versions, in the form of $PATH.
	Others string
}

// Major returns the major release, such as 15.
func (b Binaries) Major() int { return b.Version / 10000 }

// Program returns the path of a program, such as "pg_basebackup". It may not exist: some
// packages contain only the server.
func (b Binaries) Program(name string) string { return filepath.Join(b.Dir, name) }

// FindBinaries returns the first usable PostgreSQL installation among $HELIOS_PG_BIN, the
// directories of $PATH, /usr/lib/postgresql, Homebrew, and helios-pg in ~/.cache or
// /var/cache. If one of the last three contains several versions, it returns the newest.
// An installation is usable if the user that would run the server can execute it.
//
// If $HELIOS_PG_BIN is set, no other directory is tried. If nothing is found, the error
// is [ErrNoPostgres].
func FindBinaries() (Binaries, error) {
	if dir := os.Getenv("HELIOS_PG_BIN"); dir != "" {
		b, err := inspect(dir)
		if err != nil {
			return b, fmt.Errorf("pgctl: HELIOS_PG_BIN=%s: %w", dir, err)
		}
		return b, nil
	}
	if b, ok := search(0); ok {
		return b, nil
	}
	return Binaries{}, ErrNoPostgres
}

// search returns the first usable installation of a major version; 0 means any.
func search(major int) (Binaries, bool) {
	for _, dirs := range [][]string{pathDirs(), glob("/usr/lib/postgresql/*/bin"), homebrewDirs(), cacheDirs()} {
		if b, ok := newest(dirs, major); ok {
			b.Searched = true
			return b, true
		}
	}
	return Binaries{}, false
}

// newest returns the installation with the highest version; the first one if several are
// equal. Unless major is 0, only that major version counts.
func newest(dirs []string, major int) (Binaries, bool) {
	var found []Binaries
	for _, dir := range dirs {
		if b, err := inspect(dir); err == nil && (major == 0 || b.Major() == major) {
			found = append(found, b)
		}
	}
	if len(found) == 0 {
		return Binaries{}, false
	}
	slices.SortStableFunc(found, func(a, b Binaries) int { return cmp.Compare(b.Version, a.Version) })
	return found[0], true
}

// pathDirs returns the directory where PATH finds PostgreSQL's programs, with links
// resolved. It returns at most one, because an earlier directory hides the later ones.
func pathDirs() []string {
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		if !complete(dir) {
			continue
		}
		if tool, err := filepath.EvalSymlinks(filepath.Join(dir, "pg_ctl")); err == nil && complete(filepath.Dir(tool)) {
			return []string{filepath.Dir(tool)}
		}
		return []string{dir}
	}
	return nil
}

func homebrewDirs() []string {
	return append(glob("/opt/homebrew/opt/postgresql*/bin"), glob("/usr/local/opt/postgresql*/bin")...)
}

// cacheDirs returns the directories where scripts/get-postgres and similar tools put
// PostgreSQL.
func cacheDirs() []string {
	dirs := glob("/var/cache/helios-pg/*/usr/lib/postgresql/*/bin")
	home, err := os.UserHomeDir()
	if err != nil {
		return dirs
	}
	cache := filepath.Join(home, ".cache", "helios-pg")
	return slices.Concat(glob(filepath.Join(cache, "*/usr/lib/postgresql/*/bin")), glob(filepath.Join(cache, "*/bin")), dirs)
}

func glob(pattern string) []string {
	dirs, err := filepath.Glob(pattern)
	if err != nil {
		panic(fmt.Sprintf("pgctl: bad pattern %q: %v", pattern, err))
	}
	return dirs
}

// complete reports whether dir contains the programs that are needed to create and run a
// server. Packages for clients contain only some of them.
func complete(dir string) bool {
	for _, name := range []string{"postgres", "initdb", "pg_ctl"} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.IsDir() {
			return false
		}
	}
	return true
}

// BinariesIn returns the installation in dir. If dir is a list in the form of $PATH, it returns the first
// usable one, with the list as its Others.
func BinariesIn(dir string) (Binaries, error) {
	if dirs := filepath.SplitList(dir); len(dirs) > 1 && !complete(dir) {
		for _, one := range dirs {
			if b, err := inspect(one); err == nil {
				b.Others = dir
				return b, nil
			}
		}
	}
	b, err := inspect(dir)
	if err != nil {
		return b, fmt.Errorf("pgctl: %s: %w", dir, err)
	}
	return b, nil
}

// inspect runs the server program in dir to get its version, as the user that would run
// the server.
func inspect(dir string) (Binaries, error) {
	b := Binaries{Dir: dir}
	if !complete(dir) {
		return b, errors.New("does not contain postgres, initdb and pg_ctl")
	}
	user, err := account.Server()
	if err != nil {
		return b, err
	}
	out, err := user.Output(context.Background(), b.Program("postgres"), "--version")
	if err != nil {
		return b, err
	}
	b.Version, err = parseVersion(out)
	return b, err
}

var versionPattern = regexp.MustCompile(`\(PostgreSQL\) (\d+)(?:\.(\d+))?`)

// parseVersion parses the output of postgres --version, such as "postgres (PostgreSQL)
// 15.18 (Debian 15.18-0+deb12u1)" or "… 18beta1".
func parseVersion(s string) (int, error) {
	m := versionPattern.FindStringSubmatch(s)
	if m == nil {
		return 0, fmt.Errorf("cannot parse the version in %q", strings.TrimSpace(s))
	}
	major, err := strconv.Atoi(m[1])
	if err != nil {
		return 0, err
	}
	minor, _ := strconv.Atoi(m[2]) // empty for a beta release, which counts as 0
	return major*10000 + minor, nil
}
