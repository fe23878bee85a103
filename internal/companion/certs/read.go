package certs

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"os"

	"github.com/heliosdb/helios/internal/textfile"
)

// LoadPair reads a certificate and its key. Errors name the files.
func LoadPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := textfile.ReadFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := textfile.ReadFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return pair, fmt.Errorf("%w, in %s and %s", err, certFile, keyFile)
	}
	return pair, nil
}

// checkForPostgres returns an error if PostgreSQL and libpq, which read the files of a node too,
// might miss a certificate or key in them. OpenSSL reads no UTF-16, and whether it skips a byte order
// mark depends on its version.
func checkForPostgres(files ...string) error {
	blocks := func(text []byte) int { return bytes.Count(append([]byte("\n"), text...), []byte("\n-----BEGIN ")) }
	for _, name := range files {
		content, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		text, _ := textfile.ReadAll(bytes.NewReader(content)) // the caller reports a file that is no text
		if obstacle := textfile.Obstacle(content); obstacle != "" && blocks(content) < blocks(text) {
			return fmt.Errorf("%s %s, and PostgreSQL reads it too; save it as UTF-8 without a byte order mark", name, obstacle)
		}
	}
	return nil
}
