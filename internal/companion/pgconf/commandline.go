package pgconf

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

// argsLocked returns the command line for starting the server. A detached server gets the command
// line of its last run, because its configuration may be outside the data directory, as in
// /etc/postgresql on Debian.
func (f *Files) argsLocked() ([]string, error) {
	if !f.cfg.Detached {
		return []string{"-D", f.data.Path()}, nil
	}
	if f.args == nil {
		saved, err := savedCommandLine(f.data.ConfiguredDir())
		if err != nil {
			return nil, err
		}
		f.args, err = localCommandLine(saved, f.data.Path())
		if err != nil {
			return nil, err
		}
	}
	given := parseArgs(f.args)
	// -D may name a directory that contains only postgresql.conf, which then names the data
	// directory. A relative path is not used, because its working directory is unknown.
	dir := given.dir
	if !filepath.IsAbs(dir) {
		dir = f.data.Path()
	}
	if file := given.configFile(); file != "" && !filepath.IsAbs(file) {
		return nil, fmt.Errorf("the server was started with the relative path %q as its config_file; start it once with an absolute path", file)
	}
	return append([]string{"-D", dir}, given.rest...), nil
}

// PlaceSettings are the settings with the paths and the port of one server. They are wrong for a
// copy of its data directory.
var PlaceSettings = []string{
	"data_directory", "config_file", "hba_file", "ident_file", "external_pid_file", "port", "unix_socket_directories",
}

// localCommandLine adapts a saved command line to dir, the data directory in which it was found. If
// that directory was moved or copied, the saved command line would start the server in the old
// directory. In this case localCommandLine leaves out the PlaceSettings.
func localCommandLine(saved []string, dir string) ([]string, error) {
	given := parseArgs(saved)
	there := dataDirectoryOf(given)
	if !filepath.IsAbs(there) {
		return saved, nil // a relative path: assume that it means dir
	}
	if same, err := postmaster.SameDir(there, dir); same || (err != nil && !disk.Gone(err)) {
		return saved, err
	}
	if !disk.Exists(filepath.Join(dir, "postgresql.conf")) {
		return nil, fmt.Errorf("%s was started last as %s, and has no postgresql.conf of its own; "+
			"set data_directory in the configuration for this place, and start the server once with it: postgres -D %[1]s -c config_file=FILE", dir, there)
	}
	args := []string{}
	for _, name := range slices.Sorted(maps.Keys(given.set)) {
		if !slices.Contains(PlaceSettings, name) {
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
func (f *Files) configFileLocked() (string, error) {
	args, err := f.argsLocked()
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

// savedCommandLine returns the arguments of the server that ran last. They are in
// postmaster.opts: the program, and then each argument in quotes (CreateOptsFile in
// postmaster.c). It returns none if the file does not exist.
func savedCommandLine(dir string) ([]string, error) {
	content, err := os.ReadFile(filepath.Join(dir, "postmaster.opts"))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	parts := strings.Split(strings.TrimRight(string(content), "\n"), ` "`)
	args := parts[1:]
	for n := range args {
		args[n] = strings.TrimSuffix(args[n], `"`)
	}
	return withoutTemporary(withoutHeld(args)), nil
}

// withoutTemporary removes the options of a start that was not meant for clients. pg_upgrade starts
// servers with -b, without fsync and on a port of its own (start_postmaster in its server.c): only the
// places of the files count. Setup scripts start a server with an empty listen_addresses.
func withoutTemporary(args []string) []string {
	given := parseArgs(args)
	names := []string{"data_directory", "config_file", "hba_file", "ident_file"}
	if !slices.Contains(given.rest, "-b") {
		if listen, set := given.set["listen_addresses"]; !set || listen != "" {
			return args
		}
		delete(given.set, "listen_addresses")
		names = slices.Sorted(maps.Keys(given.set))
	}
	kept := []string{}
	if given.dir != "" {
		kept = append(kept, "-D", given.dir)
	}
	for _, name := range names {
		if value, ok := given.set[name]; ok {
			kept = append(kept, "-c", name+"="+value)
		}
	}
	return kept
}

// Args returns the command line for starting the server.
func (f *Files) Args() ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.argsLocked()
}

// ConfigFile returns the path of the server's postgresql.conf.
func (f *Files) ConfigFile() (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.configFileLocked()
}

// SetCommandLine notes the arguments of a running server, for its next start.
func (f *Files) SetCommandLine(args []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.args = withoutHeld(args)
}

// ForgetCommandLine makes the next start read its arguments from postmaster.opts.
func (f *Files) ForgetCommandLine() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.args = nil
}

// Configured returns the value of a setting in the configuration files and on the command
// line of the server.
func (f *Files) Configured(ctx context.Context, name string) (string, error) {
	args, err := f.Args()
	if err != nil {
		return "", err
	}
	value, err := f.user.Output(ctx, f.cfg.Programs().Program("postgres"), append([]string{"-C", name}, args...)...)
	return strings.TrimSpace(value), err
}

// OldServerOptions returns the options with which pg_upgrade starts this server. It passes them through a
// shell (start_postmaster in its server.c).
func (f *Files) OldServerOptions() (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	args, err := f.argsLocked()
	file, failed := f.configFileLocked()
	if err := errors.Join(err, failed); err != nil {
		return "", err
	}
	places := parseArgs(args).set
	if filepath.Dir(file) != f.data.Path() {
		places["config_file"] = file
	}
	options := []string{"-c synchronous_standby_names=", "-c default_transaction_read_only=off"}
	for _, name := range []string{"config_file", "hba_file", "ident_file"} {
		switch path := places[name]; {
		case path == "":
		case !plainPath.MatchString(path):
			return "", fmt.Errorf("pg_upgrade cannot pass the path %q of %s to the server; use a path of letters, digits and ./_-", path, name)
		default:
			options = append(options, "-c "+name+"="+path)
		}
	}
	return strings.Join(options, " "), nil
}

var plainPath = regexp.MustCompile(`^[\w./@+-]+$`)
