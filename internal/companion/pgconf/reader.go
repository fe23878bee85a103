package pgconf

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
)

// MaxIncludes is the depth to which configuration files may include each other (CONF_FILE_MAX_DEPTH
// in conffiles.h).
const MaxIncludes = 10

// elsewhereLocked returns the settings that are not from this package: those in the server's own
// configuration files and on its command line. Names are in lower case. A file that cannot be read
// sets nothing; the server reports it at its next start.
func (f *Files) elsewhereLocked() (map[string]string, error) {
	path, err := f.configFileLocked()
	if err != nil {
		return nil, err
	}
	above, err := f.aboveOursLocked()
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
func (f *Files) Elsewhere(name string) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	set, err := f.elsewhereLocked()
	return set[name], f.failed(err)
}

// readConfFile reads a configuration file and the files that it includes, except those of this
// package and those with a base name in skip. It adds their settings to the map set.
func readConfFile(path string, set map[string]string, skip ...string) {
	r := Reader{skip: append([]string{datadir.SettingsFile}, skip...)}
	r.Read(path, MaxIncludes)
	maps.Copy(set, r.Values())
}

// A Reader collects the settings of configuration files and of the files that they include.
type Reader struct {
	skip       []string  // base names of files that are not read
	RestoredIn string    // the data directory, if the files are those of a restored backup
	Lines      []Setting // in the order in which PostgreSQL reads them
	files      []string  // all that were read
}

// A Setting is a line of a configuration file.
type Setting struct{ File, Name, Value string }

// Read reads a file, and the files that it includes down to the given depth.
func (r *Reader) Read(path string, depth int) {
	content, err := os.ReadFile(path)
	if err != nil || depth < 0 || slices.Contains(r.skip, filepath.Base(path)) {
		return // the server reports what it cannot read
	}
	r.files = append(r.files, path)
	for line := range strings.Lines(string(content)) {
		name, value := ParseSetting(line)
		target := value
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		} else if r.RestoredIn != "" && IsManaged(target) { // the path is the source's
			target = filepath.Join(r.RestoredIn, filepath.Base(target))
		}
		switch name {
		case "":
		case "include", "include_if_exists":
			r.Read(target, depth-1)
		case "include_dir":
			for _, file := range FilesIn(target) {
				r.Read(file, depth-1)
			}
		default:
			if !slices.Contains(restorecmd.Settings, name) {
				r.Lines = append(r.Lines, Setting{path, name, value})
			} else if filepath.Base(path) != datadir.GateFile { // that value is derived from another line
				r.Lines = append(r.Lines, Setting{path, name, restorecmd.Unwrap(value)})
			}
		}
	}
}

// Values returns the value of each setting.
func (r *Reader) Values() map[string]string {
	set := map[string]string{}
	for _, l := range r.Lines {
		set[l.Name] = l.Value
	}
	return set
}

// FilesIn returns the files that include_dir reads, in its order.
func FilesIn(dir string) []string {
	files, err := filepath.Glob(filepath.Join(dir, "*.conf"))
	if err != nil {
		return nil
	}
	files = slices.DeleteFunc(files, func(file string) bool { return strings.HasPrefix(filepath.Base(file), ".") })
	slices.Sort(files)
	return files
}

// Parse returns the settings in the text of a configuration file. The last line for a name counts.
func Parse(text string) map[string]string {
	settings := map[string]string{}
	for line := range strings.Lines(text) {
		if name, value := ParseSetting(line); name != "" {
			settings[name] = value
		}
	}
	return settings
}

// ParseSetting returns the name in lower case and the value of a line of postgresql.conf. The name is ""
// if the line sets nothing. That includes a line with a syntax error, which the server reports.
func ParseSetting(line string) (name, value string) {
	name, value, err := confline.Parse(line)
	if err != nil {
		return "", ""
	}
	return name, value
}

// ManagedFiles are the configuration files that a companion writes.
var ManagedFiles = []string{SharedFile, datadir.SettingsFile, datadir.GateFile}

// IsManaged reports whether a companion writes the configuration file at path.
func IsManaged(path string) bool { return slices.Contains(ManagedFiles, filepath.Base(path)) }
