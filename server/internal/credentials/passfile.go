package credentials

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/textfile"
	"github.com/heliosdb/helios/wal/relay"
)

// A PassFile contains the password of the superuser of a cluster, in the format of libpq
// (https://www.postgresql.org/docs/current/libpq-pgpass.html). Without certificates, nodes
// replicate with this password. Clusters that were created by the first release have no password:
// every user of the machine may log in.
type PassFile struct {
	Path string // "" if the node has no such file
	role string
}

// NewPassFile returns the file in a companion's directory for its own files.
func NewPassFile(state, role string) PassFile { return PassFile{filepath.Join(state, "pgpass"), role} }

// RandomPassword returns a password for a new cluster.
func RandomPassword() string {
	secret := make([]byte, 24)
	rand.Read(secret)
	return hex.EncodeToString(secret)
}

// MadeWithPassword reports whether a companion has created the cluster that a data directory belongs
// to, and has given the superuser a password. Such a cluster has the lines of [IdentRules].
func MadeWithPassword(dataDir string) bool {
	ident, err := os.ReadFile(filepath.Join(dataDir, "pg_ident.conf"))
	return dataDir != "" && err == nil && strings.Contains(string(ident), "\n"+identMap+" root ")
}

// HasHomePassFile reports whether libpq's default password file exists.
func HasHomePassFile() bool {
	homes := []string{os.Getenv("HOME")}
	if own, err := user.LookupId(strconv.Itoa(os.Getuid())); err == nil {
		homes = append(homes, own.HomeDir)
	}
	return slices.ContainsFunc(homes, func(home string) bool {
		_, err := os.Stat(filepath.Join(home, ".pgpass"))
		return home != "" && err == nil
	})
}

// Write replaces the file.
func (f PassFile) Write(password string) error {
	role := strings.NewReplacer(`\`, `\\`, ":", `\:`).Replace(f.role)
	return errors.Join(os.MkdirAll(filepath.Dir(f.Path), 0o700), durable.Replace(f.Path, []byte("*:*:*:"+role+":"+password+"\n"), 0o600))
}

// Read returns the password, or "" if there is no file.
func (f PassFile) Read() (string, error) { return ReadPassword(f.Path) }

// ReadPassword returns the password in the file at path, or "" if there is no file.
func ReadPassword(path string) (string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if obstacle := textfile.Obstacle(text); obstacle != "" {
		return "", fmt.Errorf("%s %s, and PostgreSQL reads it too; save it as UTF-8 without a byte order mark", path, obstacle)
	}
	line, _, _ := strings.Cut(string(text), "\n")
	line = strings.TrimRight(line, "\r") // as libpq does
	return line[strings.LastIndexByte(line, ':')+1:], err
}

// Users returns the users of a relay that requires the password.
func (f PassFile) Users(password string) (map[string]relay.Verifier, error) {
	if password == "" {
		return nil, nil
	}
	v, err := relay.NewVerifier(password)
	return map[string]relay.Verifier{f.role: v}, err
}
