package pgtest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// TLS is the configuration that all servers with TLS share and that their clients need. It does not
// change.
type TLS struct {
	Authority *Authority        // issuer of every server's certificate, which is for 127.0.0.1
	CAFile    string            // path of the authority's certificate on this machine
	Password  string            // of the superuser and of users that CreateUser creates
	Files     map[string]string // contents of each server's TLS files, by file name
}

// These are the names of each server's TLS files.
const (
	caFile          = "ca.crt"
	certificateFile = "server.crt"
	keyFile         = "server.key"
	hbaFile         = "hba.conf"
)

// hba allows network connections only with TLS and a password. Local connections through the Unix
// socket need neither.
const hba = `local     all,replication all     trust
hostssl   all,replication all all scram-sha-256
hostnossl all,replication all all reject
`

// TLSWanted reports whether $HELIOS_TEST_TLS asks for TLS in every cluster.
func TLSWanted() (bool, error) {
	text := os.Getenv("HELIOS_TEST_TLS")
	if text == "" {
		return false, nil
	}
	wanted, err := strconv.ParseBool(text)
	if err != nil {
		return false, fmt.Errorf("pgtest: HELIOS_TEST_TLS=%s: want 1 or 0", text)
	}
	return wanted, nil
}

// newTLS creates an authority, a certificate and a password, and writes the servers' files to dir.
func newTLS(dir string) (*TLS, error) {
	authority, err := NewAuthority()
	if err != nil {
		return nil, err
	}
	certificate, key, err := authority.Issue("127.0.0.1")
	if err != nil {
		return nil, err
	}
	t := &TLS{
		Authority: authority,
		CAFile:    filepath.Join(dir, caFile),
		Password:  newPassword(),
		Files: map[string]string{
			caFile: string(authority.PEM()), certificateFile: string(certificate), keyFile: string(key), hbaFile: hba,
		},
	}
	errs := []error{pgctl.MakeDir(dir)}
	for name, content := range t.Files {
		errs = append(errs, pgctl.WriteFile(filepath.Join(dir, name), content))
	}
	return t, errors.Join(errs...)
}

// Settings returns the settings for postgresql.conf of a server whose TLS files are in dir. It
// returns nil for a nil TLS.
func (t *TLS) Settings(dir string) map[string]string {
	if t == nil {
		return nil
	}
	return map[string]string{
		"ssl":                 "on",
		"ssl_cert_file":       filepath.Join(dir, certificateFile),
		"ssl_key_file":        filepath.Join(dir, keyFile),
		"hba_file":            filepath.Join(dir, hbaFile),
		"password_encryption": "scram-sha-256", // the default of PostgreSQL 13 is md5
	}
}

// Conninfo returns the TLS parameters for a connection string between servers, with the TLS files
// in dir. It uses verify-ca and not verify-full, since libpq compares IP addresses in certificates
// only from PostgreSQL 15 on.
func (t *TLS) Conninfo(dir string) string {
	if t == nil {
		return "sslmode=disable"
	}
	return fmt.Sprintf("sslmode=verify-ca sslrootcert='%s' channel_binding=require password=%s", filepath.Join(dir, caFile), t.Password)
}

// dir returns the directory of the TLS files on this machine.
func (t *TLS) dir() string {
	if t == nil {
		return ""
	}
	return filepath.Dir(t.CAFile)
}

// password returns the superuser's password, and "" for a nil TLS.
func (t *TLS) password() string {
	if t == nil {
		return ""
	}
	return t.Password
}

// params returns the TLS parameters for a client's DSN, without the password.
func (t *TLS) params() []string {
	if t == nil {
		return []string{"sslmode=disable"}
	}
	return []string{"sslmode=verify-full", "sslrootcert=" + t.CAFile, "channel_binding=require"}
}
