package pgctl

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

// argsLocked returns the command line for starting the server. A detached server gets the command
// line of its last run, because its configuration may be outside the data directory, as in
// /etc/postgresql on Debian.
func (i *Instance) argsLocked() ([]string, error) {
	if !i.cfg.Detached {
		return []string{"-D", i.cfg.Dir}, nil
	}
	if i.args == nil {
		saved, err := savedCommandLine(i.configuredDir())
		if err != nil {
			return nil, err
		}
		i.args, err = localCommandLine(saved, i.cfg.Dir)
		if err != nil {
			return nil, err
		}
	}
	given := parseArgs(i.args)
	// -D may name a directory that contains only postgresql.conf, which then names the data
	// directory. A relative path is not used, because its working directory is unknown.
	dir := given.dir
	if !filepath.IsAbs(dir) {
		dir = i.cfg.Dir
	}
	if file := given.configFile(); file != "" && !filepath.IsAbs(file) {
		return nil, fmt.Errorf("the server was started with the relative path %q as its config_file; start it once with an absolute path", file)
	}
	return append([]string{"-D", dir}, given.rest...), nil
}

// placeSettings are the settings with the paths and the port of one server. They are wrong for a
// copy of its data directory.
var placeSettings = []string{
	"data_directory", "config_file", "hba_file", "ident_file", "external_pid_file", "port", "unix_socket_directories",
}

// localCommandLine adapts a saved command line to dir, the data directory in which it was found. If
// that directory was moved or copied, the saved command line would start the server in the old
// directory. In this case localCommandLine leaves out the placeSettings.
func localCommandLine(saved []string, dir string) ([]string, error) {
	given := parseArgs(saved)
	there := dataDirectoryOf(given)
	if !filepath.IsAbs(there) {
		return saved, nil // a relative path: assume that it means dir
	}
	if same, err := postmaster.SameDir(there, dir); same || (err != nil && !gone(err)) {
		return saved, err
	}
	if !exists(filepath.Join(dir, "postgresql.conf")) {
		return nil, fmt.Errorf("%s was started last as %s, and has no postgresql.conf of its own; "+
			"set data_directory in the configuration for this place, and start the server once with it: postgres -D %[1]s -c config_file=FILE", dir, there)
	}
	args := []string{}
	for _, name := range slices.Sorted(maps.Keys(given.set)) {
		if !slices.Contains(placeSettings, name) {
			args = append(args, "-c", name+"="+given.set[name])
		}
	}
	return args, nil
}

// dataDirectoryOf returns the data directory that a server uses: data_directory, or else -D
// (SelectConfigFiles in guc.c).
func dataDirectoryOf(given serverArgs) string {
	if dir := given.set["data_directory"]; dir != "" {
		return dir
	}
	set := map[string]string{}
	readConfFile(cmp.Or(given.configFile(), filepath.Join(given.dir, "postgresql.conf")), set)
	return cmp.Or(set["data_directory"], given.dir)
}

// configFileLocked returns the path of the server's postgresql.conf.
func (i *Instance) configFileLocked() (string, error) {
	args, err := i.argsLocked()
	if err != nil {
		return "", err
	}
	given := parseArgs(args)
	if file := given.configFile(); file != "" {
		return file, nil
	}
	return filepath.Join(given.dir, "postgresql.conf"), nil
}

// serverArgs are the parsed arguments of a server.
type serverArgs struct {
	dir  string            // value of -D; "" if missing
	rest []string          // all other arguments
	set  map[string]string // settings in rest; their names have "_" instead of "-"
}

func (a serverArgs) configFile() string { return a.set["config_file"] }

// shortOptions maps the options of the postgres program to settings (PostmasterMain in
// postmaster.c).
var shortOptions = map[string]string{
	"-B": "shared_buffers", "-d": "log_min_messages", "-h": "listen_addresses", "-k": "unix_socket_directories",
	"-N": "max_connections", "-p": "port", "-S": "work_mem",
}

// parseArgs parses the options that PostmasterMain accepts.
func parseArgs(args []string) serverArgs {
	a := serverArgs{set: map[string]string{}}
	for n := 0; n < len(args); n++ {
		arg := args[n]
		letter, value := arg[:min(2, len(arg))], arg[min(2, len(arg)):]
		takesValue := letter == "-D" || letter == "-c" || shortOptions[letter] != ""
		from := n
		if takesValue && value == "" && n+1 < len(args) {
			n++
			value = args[n]
		}
		switch {
		case letter == "-D":
			a.dir = value
			continue
		case letter == "-c", letter == "--":
			name, value, _ := strings.Cut(value, "=")
			a.set[strings.ReplaceAll(name, "-", "_")] = value
		case takesValue:
			a.set[shortOptions[letter]] = value
		case letter == "-F":
			a.set["fsync"] = "off"
		}
		a.rest = append(a.rest, args[from:n+1]...)
	}
	a.rest = slices.Clip(a.rest)
	return a
}

// parseConf returns the settings in the text of a configuration file. The last line for a name counts.
func parseConf(text string) map[string]string {
	settings := map[string]string{}
	for line := range strings.Lines(text) {
		if name, value := parseSetting(line); name != "" {
			settings[name] = value
		}
	}
	return settings
}

// parseSetting returns the name in lower case and the value of a line of postgresql.conf. The name is ""
// if the line sets nothing. That includes a line with a syntax error, which the server reports.
func parseSetting(line string) (name, value string) {
	name, value, err := confline.Parse(line)
	if err != nil {
		return "", ""
	}
	return name, value
}
