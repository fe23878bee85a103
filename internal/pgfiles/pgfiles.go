package pgfiles

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/jackc/pgservicefile"

	"github.com/heliosdb/helios/internal/dsn"
	"github.com/heliosdb/helios/internal/textfile"
)

// Parse calls parse, a ParseConfig of pgx, with a connection string in which readable copies replace
// the files that pgx would misread.
func Parse[T any](conninfo string, parse func(string) (T, error)) (config T, err error) {
	given, err := new(dsn.Parser).Parse(conninfo)
	if err != nil {
		return parse(conninfo) // pgx has its own errors
	}
	f := files{conninfo: conninfo, given: given}
	defer f.removeCopies()
	if err := f.readService(); err != nil {
		return config, err
	}
	for _, key := range append([]string{"passfile"}, pemKeys...) {
		if _, err := f.read(key); err != nil {
			return config, err
		}
	}
	if config, err = parse(f.conninfo); err != nil && strings.Contains(err.Error(), "failed to configure TLS") {
		if cause := f.checkPEM(); cause != nil {
			return config, cause // pgx does not name the file
		}
	}
	return config, err
}

var pemKeys = []string{"sslrootcert", "sslcert", "sslkey"}

// files are the files of one connection string.
type files struct {
	conninfo string
	given    map[string]string // parameters in the connection string
	service  map[string]string // parameters in the service file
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

// readService reads the parameters of the service, which may name further files.
func (f *files) readService() error {
	name := f.setting("service")
	if name == "" {
		return nil
	}
	text, err := f.read("servicefile")
	if err != nil || text == nil {
		return err
	}
	all, err := pgservicefile.ParseServicefile(bytes.NewReader(text))
	if err != nil {
		return fmt.Errorf("failed to read service file %s: %w", f.setting("servicefile"), err)
	}
	if service, err := all.GetService(name); err == nil { // pgx reports a missing service
		f.service = service.Settings
	}
	return nil
}

// read returns the text in the file of a parameter, and gives pgx a copy if it needs one. The text is
// nil if the file cannot be read: pgx knows whether that is an error.
func (f *files) read(key string) ([]byte, error) {
	name := f.setting(key)
	if !isFile(name) || (key == "sslrootcert" && name == "system") {
		return nil, nil
	}
	content, _ := os.ReadFile(name)
	obstacle := textfile.Obstacle(content)
	if obstacle == "" {
		return content, nil
	}
	text, err := textfile.ReadAll(bytes.NewReader(content))
	if err == nil {
		err = f.replace(key, text)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %s %s; save it as UTF-8 without a byte order mark: %w", key, name, obstacle, err)
	}
	return text, nil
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

// checkPEM returns an error for the first certificate or key that is not in PEM format.
func (f *files) checkPEM() error {
	for _, key := range pemKeys {
		name := f.setting(key)
		if !isFile(name) {
			continue
		}
		text, err := textfile.ReadFile(name)
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		if block, _ := pem.Decode(text); block == nil {
			return fmt.Errorf("%s: %s contains no certificate or key in PEM format", key, name)
		}
	}
	return nil
}
