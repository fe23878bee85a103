package pgfiles

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/dsn"
	"github.com/heliosdb/helios/internal/textfile"
)

// Parse calls parse, a ParseConfig of pgx, with a connection string in which readable copies replace
// the files that pgx would misread. A *pgconn.Config or *pgx.ConnConfig then gets what libpq would find in the files.
func Parse[T any](conninfo string, parse func(string) (T, error)) (T, error) {
	config, _, err := parseFiles(conninfo, parse)
	return config, err
}

// ParseForReplication is like Parse with pgconn.ParseConfig. password returns that for a replication connection to one of the
// hosts. Like pg_receivewal, it looks in the password file for a database that is given, and for the database replication
// (GetConnection in streamutil.c). If there is no such line, it returns the password of config.
func ParseForReplication(conninfo string) (config *pgconn.Config, password func(host *pgconn.Config) string, err error) {
	config, f, err := parseFiles(conninfo, pgconn.ParseConfig)
	return config, func(host *pgconn.Config) string {
		if f == nil || f.setting("password") != "" {
			return config.Password
		}
		find := func(database string) string {
			return findPassword(string(f.texts["passfile"]), &pgconn.Config{Host: host.Host, Port: host.Port, User: host.User, Database: database})
		}
		return cmp.Or(find(ReplicationDatabase(host.Database)), find("replication"), find(host.User), config.Password)
	}, err
}

// ReplicationDatabase returns the database under which pg_receivewal looks for a password. It ignores PGDATABASE.
func ReplicationDatabase(configured string) string {
	if configured == "" || configured == os.Getenv("PGDATABASE") {
		return "replication"
	}
	return configured
}

// parseFiles does the work of Parse. f is nil after an error.
func parseFiles[T any](conninfo string, parse func(string) (T, error)) (config T, f *files, err error) {
	given, err := new(dsn.Parser).Parse(conninfo)
	if err != nil {
		config, err = parse(conninfo) // pgx has its own errors
		return config, nil, err
	}
	f = &files{conninfo: conninfo, given: given, texts: map[string][]byte{}}
	if config, err = parseCopies(f, parse); err != nil {
		return config, nil, err
	}
	switch c := any(config).(type) {
	case *pgconn.Config:
		f.complete(c)
	case *pgx.ConnConfig:
		f.complete(&c.Config)
	}
	return config, f, nil
}

// complete adds what libpq takes from the files, and pgx does not.
func (f *files) complete(c *pgconn.Config) {
	if f.setting("password") == "" {
		c.Password = cmp.Or(findPassword(string(f.texts["passfile"]), c), c.Password)
	}
	f.useHostAddresses(c)
	AddIssuers(c.TLSConfig, f.texts["sslrootcert"])
	for _, way := range c.Fallbacks {
		AddIssuers(way.TLSConfig, f.texts["sslrootcert"])
	}
}

func parseCopies[T any](f *files, parse func(string) (T, error)) (config T, err error) {
	defer f.removeCopies()
	if err := f.readService(); err != nil {
		return config, err
	}
	for _, key := range append([]string{"passfile"}, pemKeys...) {
		f.texts[key], err = f.read(key)
		if err != nil {
			return config, err
		}
	}
	if config, err = parse(f.conninfo); !isAboutTLS(err) {
		return config, err
	}
	if err := f.checkPEM(); err != nil { // only now, because pgx knows whether it needs the files
		return config, err
	}
	if config, err = parse(f.conninfo); isAboutTLS(err) && isFile(f.setting("sslcert")) && isFile(f.setting("sslkey")) {
		err = fmt.Errorf("sslcert %s with sslkey %s: %w", f.setting("sslcert"), f.setting("sslkey"), cmp.Or(errors.Unwrap(err), err))
	}
	return config, err
}

func isAboutTLS(err error) bool {
	return err != nil && strings.Contains(err.Error(), "failed to configure TLS")
}

var pemKeys = []string{"sslrootcert", "sslcert", "sslkey"}

// files are the files of one connection string.
type files struct {
	conninfo string
	given    map[string]string // parameters in the connection string
	service  map[string]string // parameters in the service file
	texts    map[string][]byte // by parameter: the text of its file; nil if there is none
	dir      string            // of the copies; "" if there are none
}

// setting returns a parameter from the source that pgx prefers (ParseConfigWithOptions in pgconn).
func (f *files) setting(key string) string {
	for _, source := range []map[string]string{f.given, f.service} {
		if value, found := source[key]; found {
			return value
		}
	}
	if value := os.Getenv("PG" + strings.ToUpper(key)); value != "" {
		return value
	}
	return defaultFile(key)
}

// defaultFile returns the file that pgx uses if a parameter is not set (defaultSettings in pgconn),
// or "".
func defaultFile(key string) string {
	home, err := os.UserHomeDir()
	dir, passfile := filepath.Join(home, ".postgresql"), filepath.Join(home, ".pgpass")
	if runtime.GOOS == "windows" {
		dir = filepath.Join(os.Getenv("APPDATA"), "postgresql")
		passfile = filepath.Join(dir, "pgpass.conf")
	}
	cert, private, root := filepath.Join(dir, "postgresql.crt"), filepath.Join(dir, "postgresql.key"), filepath.Join(dir, "root.crt")
	switch {
	case err != nil:
	case key == "passfile":
		return passfile
	case key == "servicefile":
		return filepath.Join(home, ".pg_service.conf")
	case key == "sslrootcert" && isFile(root):
		return root
	case key == "sslcert" && isFile(cert) && isFile(private):
		return cert
	case key == "sslkey" && isFile(cert) && isFile(private):
		return private
	}
	return ""
}

// isFile reports whether name is a regular file. A pipe can be read only once, and is left to pgx.
func isFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}

// read returns the text in the file of a parameter, and gives pgx a copy if it needs one. The text is
// nil if the file cannot be read: pgx knows whether that is an error.
func (f *files) read(key string) ([]byte, error) { return f.readAt(key, f.setting(key)) }

// readAt is like read, for the file with the given name.
func (f *files) readAt(key, name string) ([]byte, error) {
	if key == "sslrootcert" && name == "system" {
		return nil, nil
	}
	content, err := readSmall(name)
	if err != nil {
		return nil, fmt.Errorf("%s: %s %w", key, name, err)
	}
	obstacle := textfile.Obstacle(content)
	if obstacle == "" || isDER(content) {
		return content, checkLines(key, name, content)
	}
	text, err := textfile.ReadAll(bytes.NewReader(content))
	if err == nil {
		err = f.replace(key, text)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %s %s; save it as UTF-8 without a byte order mark: %w", key, name, obstacle, err)
	}
	return text, checkLines(key, name, text)
}

// readSmall returns the content of a regular file, or nil. It refuses what pgx might read without end.
func readSmall(name string) ([]byte, error) {
	switch info, _ := os.Stat(name); { // pgx knows whether a missing file is an error
	case info == nil:
	case info.Mode()&os.ModeDevice != 0:
		if null, err := os.Stat(os.DevNull); err != nil || !os.SameFile(info, null) {
			return nil, errors.New("is a device, not a file")
		}
	case info.Size() > textfile.MaxSize:
		return nil, fmt.Errorf("has more than %d MB", textfile.MaxSize>>20)
	case info.Mode().IsRegular():
		content, _ := os.ReadFile(name) // pgx knows whether that is an error
		return content, nil
	}
	return nil, nil
}

// checkLines refuses a line that is too long for the bufio.Scanner of pgpassfile and pgservicefile.
// pgx would ignore such a password file without an error.
func checkLines(key, name string, text []byte) error {
	number := 0
	for line := range bytes.Lines(text) {
		if number++; len(line) >= bufio.MaxScanTokenSize && !slices.Contains(pemKeys, key) {
			return fmt.Errorf("%s: %s: line %d has 64 kB or more", key, name, number)
		}
	}
	return nil
}

// replace sets a parameter to a new file with this text. Of two values, pgx uses the last.
func (f *files) replace(key string, text []byte) (err error) {
	if f.dir == "" {
		f.dir, err = os.MkdirTemp("", "helios")
		if err != nil {
			return err
		}
	}
	name := filepath.Join(f.dir, key)
	if strings.HasPrefix(f.conninfo, "postgres://") || strings.HasPrefix(f.conninfo, "postgresql://") {
		separator := "?"
		f.conninfo = strings.TrimRight(f.conninfo, "?&")
		if strings.Contains(f.conninfo, "?") {
			separator = "&"
		}
		f.conninfo += separator + key + "=" + url.PathEscape(name)
	} else {
		f.conninfo += " " + dsn.FormatKeywords([]dsn.Pair{{Key: key, Value: name}})
	}
	return os.WriteFile(name, text, 0o600)
}

func (f *files) removeCopies() {
	if f.dir != "" {
		os.RemoveAll(f.dir) //nolint:errcheck // the directory is private
	}
}
