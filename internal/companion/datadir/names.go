package datadir

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// VersionFile makes a directory a data directory.
const VersionFile = "PG_VERSION"

// OptsFile has the last command line of a server, and so the location of its configuration.
const OptsFile = "postmaster.opts"

// SettingsFile contains the settings given to Configure. postgresql.conf includes it
// last. Only the settings of ALTER SYSTEM are read after it.
const SettingsFile = "pgctl.conf"

// GateFile contains the settings that make commits depend on a companion. The settings file of a
// detached server includes it. Base backups must not contain these settings. Otherwise a server that
// is restored without a companion would never finish a commit.
//
// PostgreSQL leaves files whose name begins with pgsql_tmp out of base backups (protocol.sgml,
// BASE_BACKUP), and so do common backup programs. A server deletes files with such names only in
// the directories for temporary files, so it keeps this one.
const GateFile = "pgsql_tmp." + SettingsFile

// Major returns the major version in a data directory's PG_VERSION, or 0 if it is unknown.
func Major(dir string) int {
	text, err := os.ReadFile(filepath.Join(dir, VersionFile))
	if err != nil {
		return 0
	}
	first, _, _ := strings.Cut(strings.TrimSpace(string(text)), ".") // two numbers before PostgreSQL 10
	major, _ := strconv.Atoi(first)
	return major
}

// IsVersionDir reports whether name is the subdirectory of a major version in a tablespace.
func IsVersionDir(name string, major int) bool {
	catalog, ok := strings.CutPrefix(name, fmt.Sprintf("PG_%d_", major))
	return ok && strings.Trim(catalog, "0123456789") == ""
}

// SocketPrefix is the prefix of the names of a server's Unix socket and of its lock file.
const SocketPrefix = ".s.PGSQL."

// HasUnlogged reports whether a database has an unlogged relation. These have a fork with the suffix _init
// (storage-init.html). It reads the directories of all databases.
func (d *Dir) HasUnlogged() bool {
	for _, pattern := range []string{"base/*/*_init", fmt.Sprintf("pg_tblspc/*/PG_%d_*/*/*_init", d.Major())} {
		if found, _ := fs.Glob(os.DirFS(d.path), pattern); len(found) > 0 { // the pattern is well-formed
			return true
		}
	}
	return false
}
