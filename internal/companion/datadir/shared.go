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
	for _, other := range others {
		if place := commonPlace(dir, other); place != "" && disk.Resolved(other) != dir {
			return place, other
		}
	}
	return "", ""
}

// commonPlace returns a directory to which the servers of two data directories would write, or "".
func commonPlace(dir, other string) string {
	if wal := LinksOf(dir)[WALLink]; wal != "" && wal == LinksOf(other)[WALLink] {
		return wal
	}
	if Major(other) != Major(dir) { // each version has its own part of a tablespace
		return ""
	}
	own := slices.Concat(WrittenPlaces(dir), mappedPlaces(dir))
	for _, place := range WrittenPlaces(other) {
		if slices.Contains(own, place) {
			return place
		}
	}
	return ""
}

// CheckOwnPlaces returns an error if the data directory is a copy whose links still lead to the WAL or a tablespace of its
// source. Two servers would write there. It accepts data that was moved by a copy: the source belongs to the same node,
// and its server has stopped cleanly.
func (d *Dir) CheckOwnPlaces() error {
	node, _ := titleOf(d.path)
	ofAnotherNode := node != "" && node != d.name
	for _, source := range sourcesOf(d.path) {
		inUse := ofAnotherNode || disk.HasEntry(source, "postmaster.pid")
		if !inUse || disk.Resolved(source) == disk.Resolved(d.path) {
			continue
		}
		if place := commonPlace(d.path, source); place != "" {
			return fmt.Errorf("%s has a link to %s, which belongs to the server in %s; copy that directory too and change the link, "+
				"or move %[3]s away if it is no longer used", d.path, place, source)
		}
	}
	return nil
}

var (
	// dataOption finds the data directory in OptsFile (CreateOptsFile in postmaster.c).
	dataOption = regexp.MustCompile(`"-D" "([^"]+)"`)
	// title finds the node and its data directory in the first line of SettingsFile.
	title = regexp.MustCompile(`^#.* for (".*") in (".*")\.\n`)
)

// sourcesOf returns the paths that the files of a data directory have noted as their own. A base backup has no OptsFile.
func sourcesOf(dir string) (found []string) {
	opts, _ := os.ReadFile(filepath.Join(dir, OptsFile)) // it may be missing
	if m := dataOption.FindSubmatch(opts); m != nil {
		found = append(found, string(m[1]))
	}
	if _, source := titleOf(dir); source != "" {
		found = append(found, source)
	}
	return found
}

// titleOf returns the node for which the settings in dir were written, and its data directory; "" if they are unknown.
func titleOf(dir string) (node, path string) {
	settings, _ := os.ReadFile(filepath.Join(dir, SettingsFile)) // it may be missing
	if m := title.FindSubmatch(settings); m != nil {
		node, _ = strconv.Unquote(string(m[1])) // "" after an error
		path, _ = strconv.Unquote(string(m[2]))
	}
	return node, path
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
