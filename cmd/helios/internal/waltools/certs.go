package waltools

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/textfile"
)

// certFiles are the flags for TLS of a command that listens.
type certFiles struct {
	cert, key, clientCA string

	pair atomic.Pointer[tls.Certificate] // certificate that was read last
}

// load reads the certificate again, if there is one.
func (f *certFiles) load() error {
	if f.cert == "" {
		return nil
	}
	pair, err := certs.LoadPair(f.cert, f.key)
	if err == nil {
		f.pair.Store(&pair)
	}
	return err
}

// config reads the files. The result is nil if there are none.
func (f *certFiles) config() (*tls.Config, error) {
	switch {
	case f.cert == "" && f.key == "" && f.clientCA == "":
		return nil, nil
	case f.cert == "" || f.key == "":
		return nil, errors.New("TLS needs both --tls_cert and --tls_key")
	}
	if err := f.load(); err != nil {
		return nil, err
	}
	config := &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return f.pair.Load(), nil },
		MinVersion:     tls.VersionTLS12,
	}
	if f.clientCA == "" {
		return config, nil
	}
	pem, err := textfile.ReadFile(f.clientCA)
	if err != nil {
		return nil, err
	}
	config.ClientCAs, config.ClientAuth = x509.NewCertPool(), tls.VerifyClientCertIfGiven
	if !config.ClientCAs.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s contains no certificate", f.clientCA)
	}
	return config, nil
}
