package pgfiles

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestCredentialsAreReadOrRefusedByName(t *testing.T) {
	dir := home(t, func(text string) string { return text })
	read := func(name string) (text, der string) {
		content, err := os.ReadFile(filepath.Join(dir, ".postgresql", name))
		must.OK(t, err)
		block, _ := pem.Decode(content)
		return string(content), string(block.Bytes)
	}
	block := func(kind, der string) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: []byte(der)}))
	}
	cert, certDER := read("postgresql.crt")
	key, keyDER := read("postgresql.key")
	file := filepath.Join(dir, "given")
	for name, tt := range map[string]struct{ parameters, content, want string }{
		"parameters first":       {"sslkey=FILE", block("EC PARAMETERS", "\x06\x03\x2b\x65\x70") + key, ""},
		"certificate and key":    {"sslcert=FILE sslkey=FILE", cert + key, ""},
		"the same with a mark":   {"sslcert=FILE sslkey=FILE", withMark(cert + key), ""},
		"key in DER":             {"sslkey=FILE", keyDER, ""},
		"unused key":             {"sslkey=FILE sslmode=disable", block("ENCRYPTED PRIVATE KEY", "x"), ""},
		"no password file":       {"passfile=" + os.DevNull, "", ""},
		"encrypted PKCS #8":      {"sslkey=FILE sslpassword=secret", block("ENCRYPTED PRIVATE KEY", "x"), "FILE: is an encrypted PKCS #8 key"},
		"certificate as key":     {"sslkey=FILE", cert, "FILE: contains no private key"},
		"damaged key":            {"sslkey=FILE", block("PRIVATE KEY", "x"), "sslkey FILE: "},
		"certificate in DER":     {"sslcert=FILE", certDER, "FILE: is in the binary format DER"},
		"certificate with trust": {"sslrootcert=FILE", block("TRUSTED CERTIFICATE", certDER), "FILE: has a TRUSTED CERTIFICATE"},
		"long line":              {"passfile=FILE", "#\n" + strings.Repeat("x", 64<<10), "FILE: line 2 has 64 kB"},
		"large file":             {"sslrootcert=FILE", cert + strings.Repeat("\n", 16<<20), "FILE has more than 16 MB"},
		"device":                 {"passfile=/dev/zero", "", "/dev/zero is a device"},
	} {
		must.OK(t, os.WriteFile(file, []byte(tt.content), 0o600))
		c, err := Parse("host=db "+strings.ReplaceAll(tt.parameters, "FILE", file), pgconn.ParseConfig)
		switch want := strings.ReplaceAll(tt.want, "FILE", file); {
		case (err == nil) != (want == ""), err != nil && !strings.Contains(err.Error(), want):
			t.Errorf("%s: %v, want %q", name, err, want)
		case err == nil && c.TLSConfig != nil && len(c.TLSConfig.Certificates) != 1:
			t.Errorf("%s: the client has no certificate", name)
		}
	}
}

func TestAClientSendsTheIntermediatesOfItsRootFile(t *testing.T) {
	var issuer *x509.Certificate
	var issuerKey ed25519.PrivateKey
	var chain [][]byte
	for _, name := range []string{"root", "intermediate", "client"} {
		public, key, _ := ed25519.GenerateKey(nil)
		c := &x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: name != "client", BasicConstraintsValid: true}
		if issuer == nil {
			issuer, issuerKey = c, key
		}
		der, err := x509.CreateCertificate(rand.Reader, c, issuer, public, issuerKey)
		must.OK(t, err)
		issuer, issuerKey, chain = c, key, append(chain, der)
	}
	roots := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: chain[0]}), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: chain[1]})...)
	config := &tls.Config{Certificates: []tls.Certificate{{Certificate: chain[2:]}}}
	AddIssuers(config, roots)
	if got := config.Certificates[0].Certificate; len(got) != 2 || !bytes.Equal(got[1], chain[1]) {
		t.Errorf("the client has %d certificates, want its own and the intermediate one", len(got))
	}
}
