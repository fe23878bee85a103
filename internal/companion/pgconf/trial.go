package pgconf

import (
	"maps"
	"slices"
	"strings"
)

// NextSettings returns the settings of the next start if SharedFile had the given parameters.
func (f *Files) NextSettings(parameters map[string]string) (map[string]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.loadSettingsLocked(); err != nil {
		return nil, err
	}
	path, err := f.configFileLocked()
	if err != nil {
		return nil, err
	}
	above, err := f.aboveOursLocked()
	if err != nil {
		return nil, err
	}
	set := map[string]string{}
	readConfFile(path, set, SharedFile)
	maps.Copy(set, parameters)
	for name, ours := range f.settings {
		switch {
		case slices.Contains(raisedSettings, name):
			set[name] = larger(ours, set[name])
		case name != keepSetting:
			set[name] = ours
		}
	}
	maps.Copy(set, above)
	return set, nil
}

// ForTrial returns settings that work in the directory of a trial.
func (f *Files) ForTrial(settings map[string]string) map[string]string {
	set := map[string]string{"ssl_cert_file": "server.crt", "ssl_key_file": "server.key"}
	maps.Copy(set, settings)
	for name, value := range set {
		isTLSPath := strings.HasPrefix(name, "ssl_") && (strings.HasSuffix(name, "_file") || strings.HasSuffix(name, "_dir"))
		switch {
		case slices.Contains(PlaceSettings, name):
			delete(set, name)
		case isTLSPath && value != "":
			set[name] = f.InData(value)
		}
	}
	// Without one of these libraries the server would start, but refuse every session.
	if session := set["session_preload_libraries"]; session != "" {
		set["shared_preload_libraries"] = strings.TrimPrefix(set["shared_preload_libraries"]+","+session, ",")
	}
	return set
}

// ChangesBuffers reports whether the parameters ask for other shared buffers than SharedFile does.
func (f *Files) ChangesBuffers(parameters map[string]string) bool {
	now, own, err := f.Shared()
	return err != nil || !own || slices.ContainsFunc([]string{"shared_buffers", "huge_pages", "huge_page_size"}, func(name string) bool {
		return now[name] != parameters[name]
	})
}
