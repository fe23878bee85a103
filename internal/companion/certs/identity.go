package certs

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/textfile"
)

// checkEvery is the shortest interval between two checks for changed files.
const checkEvery = time.Second

// An Identity is the certificate of this process with its key, and the authority that it
// trusts. A handshake reloads the files if they have changed. It checks this at most once a second.
type Identity struct {
	dir, file string
	log       *slog.Logger

	current atomic.Pointer[loadedFiles]

	mu      sync.Mutex
	checked time.Time // guarded by mu; when the files were last checked for changes
	refused [3]stamp  // guarded by mu; versions that could not be loaded: their error is logged only once
}

// loadedFiles has the files that were read together.
type loadedFiles struct {
	pair   *tls.Certificate
	roots  *x509.CertPool
	expiry Expiry
	stamps [3]stamp
	number int // 1 for the first files, and one more for each reload
}

// stamp identifies a version of a file.
type stamp struct {
	modified time.Time
	size     int64
}

// Load reads the files in dir: ca.crt, and either node.crt with node.key or client.crt with
// client.key. Changes are logged to log, if that is not nil.
func Load(dir string, log *slog.Logger) (*Identity, error) {
	file, err := leafIn(dir)
	if err != nil {
		return nil, err
	}
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	i := &Identity{dir: dir, file: file, log: log}
	return i, i.Reload()
}

// Reload reads the files now. If they are invalid, the present certificate stays in use.
func (i *Identity) Reload() error {
	stamps, err := i.stamps()
	if err != nil {
		return err
	}
	key := i.path(i.file + ".key")
	if info, err := os.Stat(key); err != nil || info.Mode().Perm()&0o007 != 0 {
		return errors.Join(err, fmt.Errorf("all users can read %s; run chmod 600 on it", key))
	}
	if i.file == nodeFile {
		if err := checkForPostgres(i.path(AuthorityFile), i.path(i.file+".crt"), key); err != nil {
			return err
		}
	}
	pair, err := LoadPair(i.path(i.file+".crt"), key)
	if err != nil {
		return err
	}
	content, err := textfile.ReadFile(i.path(AuthorityFile))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(content) {
		return fmt.Errorf("%s contains no certificate", i.path(AuthorityFile))
	}
	authorities, _ := parse(content) // the pool skips a broken certificate; the end of the authority is then unknown
	number := 1
	if before := i.current.Load(); before != nil {
		number += before.number
	}
	i.current.Store(&loadedFiles{pair: &pair, roots: roots, expiry: expiryOf(&pair, authorities), stamps: stamps, number: number})
	return nil
}

// Loads returns how often valid files were loaded. It first reloads changed files. If the result is
// larger than at the last call, other programs that use the files should read them again.
func (i *Identity) Loads() int { return i.latest().number }

func (i *Identity) path(file string) string { return filepath.Join(i.dir, file) }

// stamps returns the present versions of the files.
func (i *Identity) stamps() (s [3]stamp, err error) {
	for n, file := range []string{AuthorityFile, i.file + ".crt", i.file + ".key"} {
		info, err := os.Stat(i.path(file))
		if err != nil {
			return s, err
		}
		s[n] = stamp{info.ModTime(), info.Size()}
	}
	return s, nil
}

// latest returns the certificate, after reloading changed files.
func (i *Identity) latest() *loadedFiles {
	i.mu.Lock()
	defer i.mu.Unlock()
	now := i.current.Load()
	if time.Since(i.checked) < checkEvery {
		return now
	}
	i.checked = time.Now()
	stamps, err := i.stamps()
	if err == nil && (stamps == now.stamps || stamps == i.refused) {
		return now
	}
	if err == nil {
		err = i.Reload()
	}
	if err != nil {
		i.refused = stamps
		i.log.ErrorContext(context.Background(), "changed certificates could not be loaded", "directory", i.dir, "error", err)
		return now
	}
	i.log.InfoContext(context.Background(), "changed certificates loaded", "directory", i.dir)
	return i.current.Load()
}

// Server returns a configuration for servers. If a client sends a certificate, it is always
// verified. If required is true, clients without a certificate are refused.
func (i *Identity) Server(required bool) *tls.Config {
	auth := tls.VerifyClientCertIfGiven
	if required {
		auth = tls.RequireAndVerifyClientCert
	}
	configuration := func() *tls.Config {
		l := i.latest()
		return &tls.Config{
			MinVersion: tls.VersionTLS12, ClientAuth: auth, ClientCAs: l.roots, Certificates: []tls.Certificate{*l.pair},
		}
	}
	c := configuration()
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return configuration(), nil }
	return c
}

// Client returns a configuration for clients. It always uses the newest certificate. The trusted
// authority does not change after the call. So call Client again for each connection, or use
// [Identity.DialTLS] or [Identity.ClientOf].
func (i *Identity) Client() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, RootCAs: i.latest().roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return i.latest().pair, nil },
	}
}

// ClientOf returns a configuration for connections to one host. It always uses the newest
// certificate and authority.
func (i *Identity) ClientOf(host string) *tls.Config {
	c := i.Client()
	c.ServerName = host
	// RootCAs cannot change later. So VerifyConnection verifies the server, with the newest
	// authority.
	c.InsecureSkipVerify = true
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		options := x509.VerifyOptions{Roots: i.latest().roots, DNSName: host, Intermediates: x509.NewCertPool()}
		for _, cert := range cs.PeerCertificates[1:] {
			options.Intermediates.AddCert(cert)
		}
		_, err := cs.PeerCertificates[0].Verify(options)
		return err
	}
	return c
}

// dialTimeout limits the time for a connection with its handshake.
const dialTimeout = 6 * time.Second

// DialTLS connects to a server with the newest certificate and authority. It has the form of
// http.Transport.DialTLSContext.
func (i *Identity) DialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	return (&tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout}, Config: i.Client()}).DialContext(ctx, network, addr)
}

// Certificate returns the newest certificate of this process.
func (i *Identity) Certificate() *x509.Certificate { return i.latest().pair.Leaf }

// IsNode reports whether a certificate is that of a node.
func IsNode(cert *x509.Certificate) bool { return cert != nil && cert.Subject.CommonName == NodeName }

// IsFor reports whether a node's certificate is for the node with that name. A certificate of
// another authority may lack the name of the node. Such a certificate must be valid for one of the
// hosts at which the node is reached.
func IsFor(cert *x509.Certificate, node string, hosts ...string) bool {
	switch {
	case !IsNode(cert):
		return false
	case slices.Contains(cert.Subject.OrganizationalUnit, node):
		return true
	case cert.Issuer.CommonName == authorityName:
		return false
	}
	return slices.ContainsFunc(hosts, func(host string) bool { return host != "" && cert.VerifyHostname(host) == nil })
}

// MadeAt returns the time at which helios created a certificate, which is some minutes after its
// NotBefore. Another authority may set NotBefore to the time of creation. The result is then some
// minutes too late.
func MadeAt(cert *x509.Certificate) time.Time { return cert.NotBefore.Add(backdated) }

// Peer returns the common name of a client's verified certificate, and whether the client is a
// node. The name is "" if the client has no certificate.
func Peer(cs *tls.ConnectionState) (name string, node bool) {
	if cs == nil || len(cs.VerifiedChains) == 0 {
		return "", false
	}
	cert := cs.VerifiedChains[0][0]
	return cert.Subject.CommonName, IsNode(cert)
}

// NodeOf returns a name for the node that a certificate belongs to. It is meant for messages.
func NodeOf(cert *x509.Certificate) string {
	return cmp.Or(strings.Join(cert.Subject.OrganizationalUnit, " "), strings.Join(cert.DNSNames, " "), "an unnamed node")
}
