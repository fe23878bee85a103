package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/textfile"
)

// Names of files in a directory of certificates.
const (
	AuthorityFile    = "ca.crt"
	AuthorityKeyFile = "ca.key" // only in the directory of the authority
	nodeFile         = "node"   // with .crt and .key
	clientFile       = "client"
)

// NodeName is the common name of all nodes' certificates.
const NodeName = "helios"

// authorityName is the common name of the authorities that Init creates.
const authorityName = "helios cluster authority"

// Default validity of certificates in days.
const (
	AuthorityDays = 3650
	LeafDays      = 825 // the longest that common TLS implementations accept
)

// A certificate is valid from a time before its creation, because the clocks of other machines may be
// behind. backdated is the time between both.
const backdated = 5 * time.Minute

// A Request describes a new certificate.
type Request struct {
	Dir   string   // of the authority
	Out   string   // directory for the files; "" means the directory Name below Dir
	Name  string   // of the node or operator
	Hosts []string // names and addresses of the node
	Days  int      // validity; 0 means the default
	Force bool     // overwrite existing files
	Now   time.Time
}

// leafName matches permitted names, which are also names of directories.
var leafName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)

// Init creates a certificate authority in r.Dir.
func Init(r Request) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	cert, err := r.template(pkix.Name{CommonName: authorityName}, AuthorityDays)
	if err != nil {
		return err
	}
	asAuthority(cert)
	signed, err := x509.CreateCertificate(rand.Reader, cert, cert, &key.PublicKey, key)
	if err != nil {
		return err
	}
	return write(r.Dir, pair{AuthorityFile, AuthorityKeyFile, signed, key}, r.Force)
}

// asAuthority changes a template into that of an authority. The authority can sign certificates,
// but not those of other authorities.
func asAuthority(cert *x509.Certificate) {
	cert.IsCA, cert.BasicConstraintsValid, cert.MaxPathLenZero = true, true, true
	cert.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
}

// Node creates the certificate of a node, for servers and clients.
func Node(r Request) (dir string, err error) {
	if len(r.Hosts) == 0 {
		return "", errors.New("a node needs the names and addresses at which others reach it")
	}
	return r.leaf(nodeFile, pkix.Name{CommonName: NodeName, OrganizationalUnit: []string{r.Name}},
		[]x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth})
}

// Client creates the certificate of an operator or a program.
func Client(r Request) (dir string, err error) {
	if r.Name == NodeName {
		return "", fmt.Errorf("%s is reserved for nodes; choose another name for the client", NodeName)
	}
	return r.leaf(clientFile, pkix.Name{CommonName: r.Name}, []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth})
}

// leaf creates a certificate that cannot sign others, and returns its directory.
func (r Request) leaf(file string, subject pkix.Name, uses []x509.ExtKeyUsage) (string, error) {
	if !leafName.MatchString(r.Name) {
		return "", fmt.Errorf("%q is not a valid name; use letters, digits, dots, dashes and underscores", r.Name)
	}
	cert, err := r.template(subject, LeafDays)
	if err != nil {
		return "", err
	}
	cert.KeyUsage, cert.ExtKeyUsage = x509.KeyUsageDigitalSignature, uses
	// Addresses are also added as names, because libpq before 15 looks for addresses only among the
	// names (fe-secure-common.c). pg_basebackup of PostgreSQL 13 and 14 is such a client.
	for _, host := range r.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			cert.IPAddresses = append(cert.IPAddresses, ip)
		}
		cert.DNSNames = append(cert.DNSNames, host)
	}
	out := r.Out
	if out == "" {
		out = filepath.Join(r.Dir, r.Name)
	}
	return out, r.sign(cert, out, file)
}

// sign creates a key for the certificate cert, and signs the certificate with the authority's key.
// It writes the new key and the certificate to out.
func (r Request) sign(cert *x509.Certificate, out, file string) error {
	authority, err := readAuthority(r.Dir)
	if err != nil {
		return err
	}
	if left := authority.cert.NotAfter; cert.NotAfter.After(left) {
		cert.NotAfter = left
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	signed, err := x509.CreateCertificate(rand.Reader, cert, authority.cert, &key.PublicKey, authority.key)
	if err != nil {
		return err
	}
	if err := write(out, pair{file + ".crt", file + ".key", signed, key}, r.Force); err != nil {
		return err
	}
	return durable.Replace(filepath.Join(out, AuthorityFile), authority.pem, 0o644)
}

// template returns the fields that all certificates have in common.
func (r Request) template(subject pkix.Name, usual int) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	days := r.Days
	if days == 0 {
		days = usual
	}
	return &x509.Certificate{
		SerialNumber: serial, Subject: subject,
		NotBefore: r.Now.Add(-backdated), NotAfter: r.Now.Add(time.Duration(days) * 24 * time.Hour),
	}, nil
}

// Renew creates a new certificate with the same names and a new key in dir. The new certificate is
// valid for r.Days. If r.Days is 0, it is valid for as long as the old one was meant to be.
//
// If dir is the authority's own directory, Renew renews the authority's certificate. It keeps the
// authority's key, so that existing certificates stay valid.
func Renew(r Request, dir string) error {
	if filepath.Clean(dir) == filepath.Clean(r.Dir) {
		return r.renewAuthority()
	}
	file, old, err := readLeaf(dir)
	if err != nil {
		return err
	}
	cert, err := r.template(old.Subject, intendedDays(old))
	if err != nil {
		return err
	}
	cert.KeyUsage, cert.ExtKeyUsage = old.KeyUsage, old.ExtKeyUsage
	cert.DNSNames, cert.IPAddresses = old.DNSNames, old.IPAddresses
	r.Force = true
	return r.sign(cert, dir, file)
}

// intendedDays returns for how many days a certificate was meant to be valid. If the authority expires
// earlier, the certificate expires with it, and its lifetime is no whole number of days. The intended
// number is then unknown, and intendedDays returns the default.
func intendedDays(cert *x509.Certificate) int {
	const day = 24 * time.Hour
	lifetime := cert.NotAfter.Sub(cert.NotBefore)
	if lifetime%day != 0 && lifetime%day != backdated {
		return LeafDays
	}
	return max(1, int(lifetime/day))
}

// renewAuthority renews the authority's certificate with the same key.
func (r Request) renewAuthority() error {
	authority, err := readAuthority(r.Dir)
	if err != nil {
		return err
	}
	cert, err := r.template(authority.cert.Subject, AuthorityDays)
	if err != nil {
		return err
	}
	asAuthority(cert)
	signed, err := x509.CreateCertificate(rand.Reader, cert, cert, authority.key.Public(), authority.key)
	if err != nil {
		return err
	}
	return durable.Replace(filepath.Join(r.Dir, AuthorityFile), encode("CERTIFICATE", signed), 0o644)
}

// authority is a certificate authority.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pem  []byte // cert in its file format
}

// readAuthority reads the files that Init has written.
func readAuthority(dir string) (*authority, error) {
	content, err := textfile.ReadFile(filepath.Join(dir, AuthorityFile))
	if err != nil {
		return nil, err
	}
	certs, err := parse(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, AuthorityFile), err)
	}
	name := filepath.Join(dir, AuthorityKeyFile)
	secret, err := textfile.ReadFile(name)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(secret)
	if block == nil {
		return nil, fmt.Errorf("%s contains no key", name)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok || !key.PublicKey.Equal(certs[0].PublicKey) {
		return nil, fmt.Errorf("%s is not the key of %s", name, AuthorityFile)
	}
	return &authority{cert: certs[0], key: key, pem: content}, nil
}

// pair is a certificate with its key and the names of their files.
type pair struct {
	certFile, keyFile string
	cert              []byte
	key               *ecdsa.PrivateKey
}

// write writes a pair to dir. It writes the key first, so that a reader of the new
// certificate also finds its key.
func write(dir string, p pair, force bool) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, file := range []string{p.certFile, p.keyFile} {
		if _, err := os.Lstat(filepath.Join(dir, file)); err == nil && !force {
			return fmt.Errorf("%s: %w", filepath.Join(dir, file), os.ErrExist)
		}
	}
	key, err := x509.MarshalPKCS8PrivateKey(p.key)
	if err != nil {
		return err
	}
	if err := durable.Replace(filepath.Join(dir, p.keyFile), encode("PRIVATE KEY", key), 0o600); err != nil {
		return err
	}
	return durable.Replace(filepath.Join(dir, p.certFile), encode("CERTIFICATE", p.cert), 0o644)
}

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

// parse parses PEM certificates. It is an error if there is none.
func parse(content []byte) ([]*x509.Certificate, error) {
	var certs []*x509.Certificate
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		certs = append(certs, cert)
	}
	if len(certs) == 0 {
		return nil, errors.New("contains no certificate")
	}
	return certs, nil
}

// readLeaf reads the certificate of the node or client in dir.
func readLeaf(dir string) (file string, cert *x509.Certificate, err error) {
	file, err = leafIn(dir)
	if err != nil {
		return "", nil, err
	}
	content, err := textfile.ReadFile(filepath.Join(dir, file+".crt"))
	if err != nil {
		return "", nil, err
	}
	certs, err := parse(content)
	if err != nil {
		return "", nil, fmt.Errorf("%s: %w", filepath.Join(dir, file+".crt"), err)
	}
	return file, certs[0], nil
}

// leafIn returns nodeFile if dir has the certificate of a node, and clientFile if it has that of a
// client.
func leafIn(dir string) (file string, err error) {
	files := []string{nodeFile, clientFile}
	at := slices.IndexFunc(files, func(file string) bool {
		_, err := os.Stat(filepath.Join(dir, file+".crt"))
		return err == nil
	})
	if at < 0 {
		return "", fmt.Errorf("%s contains neither %s.crt nor %s.crt", dir, nodeFile, clientFile)
	}
	return files[at], nil
}
