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
	"sync/atomic"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/pgfiles"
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
	made *atomic.Bool // a companion has made the password; all copies share it
	md5  *atomic.Bool // the operator has chosen md5 for the superuser
}

// NewPassFile returns the file in a companion's directory for its own files.
func NewPassFile(state, role string) PassFile {
	return PassFile{filepath.Join(state, "pgpass"), role, new(atomic.Bool), new(atomic.Bool)}
}

// randomSize is the number of bytes that a [RandomPassword] encodes.
const randomSize = 24

// RandomPassword returns a password for a new cluster.
func RandomPassword() string {
	secret := make([]byte, randomSize)
	rand.Read(secret)
	return hex.EncodeToString(secret)
}

// isRandom reports whether a password has the form of a [RandomPassword]. An adopted cluster may have a
// file that its operator has written.
func isRandom(password string) bool {
	secret, err := hex.DecodeString(password)
	return err == nil && len(secret) == randomSize
}

// Load is like Read, and prepares [PassFile.RequireAuth] for the cluster of a data directory.
func (f PassFile) Load(dataDir string) (string, error) {
	password, err := f.Read()
	f.made.Store(isRandom(password) || (password != "" && MadeWithPassword(dataDir)))
	f.md5.Store(usesMD5(dataDir, f.role))
	return password, err
}

// RequireAuth returns libpq's require_auth for logins with this file; "" for any method. A cluster that a
// companion has created needs only SCRAM, so a server that asks for the password itself is a false one.
// md5 is permitted if the node's own server asks for it. RequireAuth reads no file.
func (f PassFile) RequireAuth() string {
	switch {
	case f.made == nil || !f.made.Load():
		return ""
	case f.md5.Load():
		return "scram-sha-256,md5,none"
	}
	return "scram-sha-256,none"
}

// usesMD5 reports whether a rule in the pg_hba.conf of a data directory has the method md5 for a role's connections over TCP.
func usesMD5(dataDir, role string) bool {
	text, _ := os.ReadFile(filepath.Join(dataDir, "pg_hba.conf")) // there may be no data yet
	for line := range strings.Lines(string(text)) {
		rule, _, _ := strings.Cut(line, "#")
		fields := strings.Fields(strings.ReplaceAll(rule, `"`, ""))
		if len(fields) < 5 || !strings.HasPrefix(fields[0], "host") || !slices.Contains(fields[4:], "md5") {
			continue
		}
		if roles := strings.Split(fields[2], ","); slices.Contains(roles, "all") || slices.Contains(roles, role) {
			return true
		}
	}
	return false
}

// IsIn reports whether another password file has a line for the superuser.
func (f PassFile) IsIn(path string) bool {
	text, _ := os.ReadFile(path) // then it has none
	return slices.ContainsFunc(pgfiles.PassLines(string(text)), f.isOwn)
}

// isOwn reports whether libpq would use the line to log in as the superuser for replication.
func (f PassFile) isOwn(l pgfiles.PassLine) bool {
	return slices.Contains([]string{"*", "replication"}, l.Database) && slices.Contains([]string{"*", f.role}, l.User)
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
	if isRandom(password) {
		f.made.Store(true) // before a connection can read the password
	}
	return errors.Join(os.MkdirAll(filepath.Dir(f.Path), 0o700), durable.Replace(f.Path, []byte(f.line(password)), 0o600))
}

// line returns the line that gives the superuser a password on all nodes.
func (f PassFile) line(password string) string {
	return pgfiles.PassLine{Host: "*", Port: "*", Database: "*", User: f.role, Password: password}.Text()
}

// Remove sets the file aside, if there is one. An operator may have written it.
func (f PassFile) Remove() error {
	err := disk.IgnoreGone(disk.RenameFile(f.Path, f.Path+".discarded"))
	if err == nil && f.made != nil {
		f.made.Store(false)
	}
	return err
}

// Read returns the password, or "" if there is no file.
func (f PassFile) Read() (string, error) { return f.ReadAt(f.Path) }

// ReadAt is like Read, for the file at path. It takes the first line with which libpq would log in as the
// superuser for replication. Hosts and ports do not count, because all nodes have one password.
func (f PassFile) ReadAt(path string) (string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if obstacle := textfile.Obstacle(text); obstacle != "" {
		return "", fmt.Errorf("%s %s, and PostgreSQL reads it too; save it as UTF-8 without a byte order mark", path, obstacle)
	}
	for _, l := range pgfiles.PassLines(string(text)) {
		if f.isOwn(l) {
			return l.Password, err
		}
	}
	// libpq finds no password. Other logins work with a file that has only the password, or a line for another database.
	line, _, _ := strings.Cut(string(text), "\n")
	line = strings.TrimRight(line, "\r")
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
