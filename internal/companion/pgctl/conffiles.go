package pgctl

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// maxIncludes is the depth to which configuration files may include each other (CONF_FILE_MAX_DEPTH
// in conffiles.h).
const maxIncludes = 10

// elsewhereLocked returns the settings that are not from this package: those in the server's own
// configuration files and on its command line. Names are in lower case. A file that cannot be read
// sets nothing; the server reports it at its next start.
func (i *Instance) elsewhereLocked() (map[string]string, error) {
	path, err := i.configFileLocked()
	if err != nil {
		return nil, err
	}
	above, err := i.aboveOursLocked()
	if err != nil {
		return nil, err
	}
	set := map[string]string{}
	readConfFile(path, set)
	maps.Copy(set, above)
	return set, nil
}

// Elsewhere returns the value of a setting in the server's own configuration files or on its command
// line. It ignores the settings given to Configure. It returns "" if there is no value.
func (i *Instance) Elsewhere(name string) (string, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	set, err := i.elsewhereLocked()
	return set[name], i.failed(err)
}

// readConfFile reads a configuration file and the files that it includes, except those of this
// package and those with a base name in skip. It adds their settings to the map set.
func readConfFile(path string, set map[string]string, skip ...string) {
	r := confReader{skip: append([]string{settingsFile}, skip...)}
	r.read(path, maxIncludes)
	maps.Copy(set, r.values())
}

// A confReader collects the settings of configuration files and of the files that they include.
type confReader struct {
	skip       []string      // base names of files that are not read
	restoredIn string        // the data directory, if the files are those of a restored backup
	lines      []confSetting // in the order in which PostgreSQL reads them
	files      []string      // all that were read
}

// A confSetting is a line of a configuration file.
type confSetting struct{ file, name, value string }

func (r *confReader) read(path string, depth int) {
	content, err := os.ReadFile(path)
	if err != nil || depth < 0 || slices.Contains(r.skip, filepath.Base(path)) {
		return // the server reports what it cannot read
	}
	r.files = append(r.files, path)
	for line := range strings.Lines(string(content)) {
		name, value := parseSetting(line)
		target := value
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		} else if r.restoredIn != "" && isManaged(target) { // the path is the source's
			target = filepath.Join(r.restoredIn, filepath.Base(target))
		}
		switch name {
		case "":
		case "include", "include_if_exists":
			r.read(target, depth-1)
		case "include_dir":
			for _, file := range confFilesIn(target) {
				r.read(file, depth-1)
			}
		default:
			r.lines = append(r.lines, confSetting{path, name, value})
		}
	}
}

// values returns the value of each setting.
func (r *confReader) values() map[string]string {
	set := map[string]string{}
	for _, l := range r.lines {
		set[l.name] = l.value
	}
	return set
}

// confFilesIn returns the files that include_dir reads, in its order.
func confFilesIn(dir string) []string {
	files, err := filepath.Glob(filepath.Join(dir, "*.conf"))
	if err != nil {
		return nil
	}
	files = slices.DeleteFunc(files, func(file string) bool { return strings.HasPrefix(filepath.Base(file), ".") })
	slices.Sort(files)
	return files
}
