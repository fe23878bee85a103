package config

import (
	"cmp"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/internal/spelling"
	"github.com/heliosdb/helios/internal/textfile"
)

// envPrefix is the prefix of all environment variables for settings.
const envPrefix = "HELIOS_"

// Sources of a value.
const (
	FromDefault     = "default"
	FromFile        = "file"
	FromEnvironment = "environment"
	FromFlag        = "flag"
)

// A Setting is the value of one setting and its source.
type Setting struct {
	Name    string `json:"name"`
	Value   string `json:"value"`
	Default string `json:"default"`
	From    string `json:"from"`            // default, file, environment or flag
	Where   string `json:"where,omitempty"` // helios.conf:12, HELIOS_LEASE or --lease, for example
	Scope   Scope  `json:"scope"`
	Help    string `json:"help"`
}

// Line returns the setting as a line of the file.
func (s *Setting) Line() string { return s.Name + " = " + confline.QuoteIfNeeded(s.Value) }

// An Effective is a configuration with the sources of its values.
type Effective struct {
	Config   Config
	Settings []Setting // all settings, in the order of Keys
	Warnings []string  // about settings that are valid but probably a mistake
}

// A Loader combines flags, environment and file. [Register] creates it.
type Loader struct {
	file  string
	given map[string]string // values of the flags
}

// Register declares a flag for each setting, and --config for the file. The flags check their
// values when they are parsed. Load adds them to the configuration.
func Register(fs *flag.FlagSet) *Loader {
	l := &Loader{given: map[string]string{}}
	fs.StringVar(&l.file, "config", "", "configuration `FILE` in the syntax of postgresql.conf; HELIOS_CONFIG sets it too")
	checked := Default()
	for _, k := range checked.keys() {
		fs.Var(&flagValue{Value: k.value, key: k, loader: l}, k.name, k.usage())
	}
	return l
}

// usage returns the help text of the flag.
func (k key) usage() string {
	if strings.Contains(k.values, " | ") {
		return k.help + ": " + k.values
	}
	return k.help
}

// flagValue is a flag that records its text for Load.
type flagValue struct {
	flag.Value

	key    key
	loader *Loader
}

// String implements [flag.Value]. Package flag also calls it on the zero value.
func (g *flagValue) String() string {
	if g.Value == nil {
		return ""
	}
	return g.Value.String()
}

// Set implements [flag.Value].
func (g *flagValue) Set(s string) error {
	if _, err := g.key.set(s); err != nil {
		return err
	}
	g.loader.given[g.key.name] = s
	return nil
}

// IsBoolFlag allows the flag without a value, which means on.
func (g *flagValue) IsBoolFlag() bool {
	b, is := g.Value.(interface{ IsBoolFlag() bool })
	return is && b.IsBoolFlag()
}

// Placeholder returns the placeholder for the value in the help text.
func (g *flagValue) Placeholder() string {
	switch g.Value.(type) {
	case *boolean:
		return ""
	case *integer:
		return "N"
	case *duration:
		return "TIME"
	case size[int], size[int64], size[uint64]:
		return "SIZE"
	case *list:
		return "LIST"
	default:
		return "VALUE"
	}
}

// Load combines the flags with the environment and the file. environ has the form of os.Environ.
// Errors name the place of the wrong value.
func (l *Loader) Load(environ []string) (*Effective, error) {
	env := environment(environ)
	e := &Effective{Config: Default()}
	sources := map[string]Setting{}
	file, err := readFile(cmp.Or(l.file, env["CONFIG"]))
	if err != nil {
		return nil, err
	}
	if file["tls"].value != "" && isClientDirectory(env["TLS"]) {
		delete(env, "TLS") // it is meant for the operator's commands, and no companion starts with it
	}
	keys := e.Config.keys()
	for _, k := range keys {
		s := Setting{Name: k.name, Default: k.value.String(), From: FromDefault, Scope: k.scope, Help: k.help}
		warning, err := s.set(k, file, env, l.given)
		if err != nil {
			return nil, err
		}
		if warning != "" {
			e.Warnings = append(e.Warnings, fmt.Sprintf("%s: %s: %s", s.Where, k.name, warning))
		}
		sources[k.name] = s
	}
	e.Config.derive()
	for _, k := range keys {
		s := sources[k.name]
		s.Value = k.value.String()
		e.Settings = append(e.Settings, s)
	}
	e.Warnings = slices.Concat(e.Warnings, misspelledVariables(env), e.warnings())
	return e, e.Config.Check()
}

// isClientDirectory reports whether a directory has the certificate of a client, and not that of a node.
func isClientDirectory(dir string) bool {
	has := func(file string) bool {
		_, err := os.Stat(filepath.Join(dir, file))
		return err == nil
	}
	return dir != "" && has("client.crt") && !has("node.crt")
}

// set sets k from the source with the highest precedence.
func (s *Setting) set(k key, file map[string]fileValue, env, flags map[string]string) (warning string, err error) {
	text, found := flags[k.name]
	variable := strings.ToUpper(k.name)
	switch {
	case found:
		s.From, s.Where = FromFlag, "--"+k.name
	case env[variable] != "":
		s.From, s.Where, text = FromEnvironment, envPrefix+variable, env[variable]
	case file[k.name].where != "":
		s.From, s.Where, text = FromFile, file[k.name].where, file[k.name].value
	default:
		return "", nil
	}
	if warning, err = k.set(text); err != nil {
		return "", fmt.Errorf("%s: %s: %w", s.Where, k.name, err)
	}
	return warning, nil
}

// environment returns the HELIOS_ variables that have a value. The names in the map lack this
// prefix.
func environment(environ []string) map[string]string {
	env := map[string]string{}
	for _, line := range environ {
		name, value, _ := strings.Cut(line, "=")
		if name, is := strings.CutPrefix(name, envPrefix); is && value != "" {
			env[name] = value
		}
	}
	return env
}

// fileValue is a value in a file and its place.
type fileValue struct{ value, where string }

// readFile returns the values in a file, by the name of the setting. If name is "", there are no
// values.
func readFile(name string) (map[string]fileValue, error) {
	if name == "" {
		return nil, nil
	}
	content, err := textfile.ReadFile(name)
	if err != nil {
		return nil, fmt.Errorf("configuration file: %w", err)
	}
	entries, err := parseFile(string(content))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	found := map[string]fileValue{}
	for _, e := range entries {
		where := fmt.Sprintf("%s:%d", name, e.line)
		if !slices.Contains(keyNames(), e.name) {
			return nil, fmt.Errorf("%s: %w", where, unknownKey(e.name))
		}
		found[e.name] = fileValue{value: e.value, where: where}
	}
	return found, nil
}

// keyNames returns the names of all settings.
func keyNames() []string {
	var all []string
	for _, k := range Keys() {
		all = append(all, k.Name)
	}
	return all
}

// unknownKey returns the error for a setting that does not exist, with a similar name if
// there is one.
func unknownKey(name string) error {
	if near := similarKey(name, 2); near != "" {
		return fmt.Errorf("there is no setting %q; did you mean %s?", name, near)
	}
	return fmt.Errorf("there is no setting %q; helios config lists all", name)
}

// similarKey returns the setting whose name is most similar to name; "" if the names differ too
// much. One typing error is always permitted. The parameter letters is the number of characters for
// each further error: with letters = 4, names of eight characters or more may have two errors.
func similarKey(name string, letters int) string {
	near := slices.MinFunc(keyNames(), func(a, b string) int {
		return cmp.Compare(spelling.Distance(name, a), spelling.Distance(name, b))
	})
	if spelling.Distance(name, near) > max(1, min(len(name), len(near))/letters) {
		return ""
	}
	return near
}

// misspelledVariables returns warnings for variables whose names are similar to a
// setting's. Other HELIOS_ variables may belong to other programs.
func misspelledVariables(env map[string]string) []string {
	var warnings []string
	for name := range env {
		key := strings.ToLower(name)
		if near := similarKey(key, 3); near != "" && near != key && !strings.HasPrefix(name, "TEST_") {
			warnings = append(warnings, fmt.Sprintf("%s%s is not used; did you mean %s%s?", envPrefix, name, envPrefix, strings.ToUpper(near)))
		}
	}
	slices.Sort(warnings)
	return warnings
}

// warnings returns warnings about settings that are valid but probably a mistake.
func (e *Effective) warnings() []string {
	var warnings []string
	for _, s := range e.Settings {
		if s.Scope == ScopeCluster && s.From != FromDefault && len(e.Config.Join) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s: %s belongs to the cluster and is ignored with join; to change it, use helios settings set %s=%s", s.Where, s.Name, s.Name, s.Value))
		}
	}
	return slices.Concat(warnings, e.Config.leaseWarnings(), e.Config.logicalWarnings())
}

// logicalWarnings returns a warning if consumers on other machines can reach a port that refuses them.
func (c *Config) logicalWarnings() []string {
	host, _, err := net.SplitHostPort(c.LogicalListen)
	if err != nil || len(c.LogicalAllow) > 0 {
		return nil
	}
	if host == "localhost" || net.ParseIP(host).IsLoopback() {
		return nil
	}
	return []string{"logical_listen admits only clients on this machine: list the addresses of the consumers in logical_allow"}
}

// leaseWarnings returns warnings about a lease that may expire without a failure.
func (c *Config) leaseWarnings() []string {
	var warnings []string
	if lease := c.Settings.Lease; lease < shortLease {
		warnings = append(warnings, fmt.Sprintf("lease is %s: below %s a busy machine may lose its lease without a failure", formatDuration(lease), formatDuration(shortLease)))
	}
	timings, err := consensus.TimingsOf(string(c.Network))
	if needed := heartbeatsPerLease * timings.Heartbeat; err == nil && c.Settings.Lease < needed {
		warnings = append(warnings, fmt.Sprintf("lease is %s: with network = %s the replacement of a lost leader may take longer, and commits wait meanwhile; %s is enough",
			formatDuration(c.Settings.Lease), c.Network, formatDuration(needed)))
	}
	return warnings
}

// ReadToken returns the token in a file, which must not be readable by all users.
func ReadToken(file string) (string, error) {
	info, err := os.Stat(file)
	if err != nil {
		return "", fmt.Errorf("token: %w", err)
	}
	if info.Mode().Perm()&0o007 != 0 {
		return "", fmt.Errorf("token: all users can read %s; run chmod 600 on it", file)
	}
	content, err := textfile.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("token: %w", err)
	}
	token := strings.TrimSpace(string(content))
	if token == "" || strings.ContainsAny(token, " \t\r\n") {
		return "", fmt.Errorf("token: %s does not contain exactly one word; create a token with openssl rand -hex 32", file)
	}
	return token, nil
}
