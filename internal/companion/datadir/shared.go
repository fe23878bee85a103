package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// SharedPlace returns a directory outside the data directory dir to which its server would write, and another data directory
// whose server writes there too. It looks beside dir, and beside and into the directory that dir is a copy of, where old data is kept.
func SharedPlace(dir string) (place, other string) {
	dir = disk.Resolved(dir)
	others, parents := sourcesOf(dir), []string{filepath.Dir(dir)}
	for _, source := range others {
		parents = append(parents, filepath.Dir(source), source)
	}
	for _, parent := range parents {
		entries, _ := os.ReadDir(parent) // what cannot be read is not known to be shared
		for _, e := range entries {
			others = append(others, filepath.Join(parent, e.Name()))
		}
	}
	own := slices.Concat(WrittenPlaces(dir), mappedPlaces(dir))
	for _, other := range others {
		if disk.Resolved(other) == dir || Major(other) != Major(dir) { // each version has its own part of a tablespace
			continue
		}
		for _, place := range WrittenPlaces(other) {
			if slices.Contains(own, place) {
				return place, other
			}
		}
	}
	return "", ""
}

// CheckOwnWAL returns an error if the data directory is a copy whose pg_wal still leads to the WAL of its source, and
// the server of the source runs or has crashed. A start of the copy would overwrite that WAL.
func (d *Dir) CheckOwnWAL() error {
	place := LinksOf(d.path)[WALLink]
	for _, source := range sourcesOf(d.path) {
		isOther := disk.Resolved(source) != disk.Resolved(d.path)
		if place != "" && isOther && LinksOf(source)[WALLink] == place && disk.HasEntry(source, "postmaster.pid") {
			return fmt.Errorf("pg_wal of %s leads to %s, which belongs to the server in %s; copy that directory too, and change the link", d.path, place, source)
		}
	}
	return nil
}

var (
	// dataOption finds the data directory in OptsFile (CreateOptsFile in postmaster.c).
	dataOption = regexp.MustCompile(`"-D" "([^"]+)"`)
	// dataInTitle finds it in the first line of SettingsFile.
	dataInTitle = regexp.MustCompile(`^#.* in (".*")\.\n`)
)

// sourcesOf returns the paths that the files of a data directory have noted as their own. A base backup has no OptsFile.
func sourcesOf(dir string) (found []string) {
	opts, _ := os.ReadFile(filepath.Join(dir, OptsFile)) // both files may be missing
	if m := dataOption.FindSubmatch(opts); m != nil {
		found = append(found, string(m[1]))
	}
	settings, _ := os.ReadFile(filepath.Join(dir, SettingsFile))
	if m := dataInTitle.FindSubmatch(settings); m != nil {
		if source, err := strconv.Unquote(string(m[1])); err == nil {
			found = append(found, source)
		}
	}
	return found
}

// WrittenPlaces returns the directories with data to which the links of a data directory lead.
func WrittenPlaces(dir string) []string {
	places := linkedPlaces(dir)
	for _, name := range []string{"base", "global", "pg_commit_ts", "pg_logical", "pg_multixact", "pg_replslot", "pg_subtrans", "pg_twophase", "pg_xact"} {
		if _, err := os.Readlink(filepath.Join(dir, name)); err == nil {
			places = append(places, disk.Resolved(filepath.Join(dir, name)))
		}
	}
	return places
}

// mappedPlaces returns the directories in tablespace_map. The recovery of a backup makes its links lead there,
// wherever they have led before (InitWalRecovery in xlogrecovery.c).
func mappedPlaces(dir string) (places []string) {
	text, _ := os.ReadFile(filepath.Join(dir, "tablespace_map")) // most backups have none
	for line := range strings.Lines(string(text)) {
		if _, place, ok := strings.Cut(strings.TrimRight(line, "\r\n"), " "); ok {
			places = append(places, disk.Resolved(place))
		}
	}
	return places
}
