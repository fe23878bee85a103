package pgfiles

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/textfile"
)

// checkPEM returns an error for the first file with certificates or a key that pgx cannot use. pgx's own
// errors name neither file nor format. If only the form of the key is the problem, pgx gets a copy.
func (f *files) checkPEM() error {
	for _, key := range pemKeys {
		name := f.setting(key)
		content, err := readSmall(name)
		switch {
		case content == nil:
		case key == "sslkey":
			err = f.replaceKey(content)
		default:
			_, _, err = findBlock(content, "CERTIFICATE")
		}
		if err != nil {
			return fmt.Errorf("%s: %s: %w", key, name, err)
		}
	}
	return nil
}

// replaceKey gives pgx a file that begins with the key, because it reads only the first PEM block
// (configTLS in pgconn). libpq skips other blocks, and accepts DER (initialize_SSL in fe-secure-openssl.c).
func (f *files) replaceKey(content []byte) error {
	block, first, err := findBlock(content, "PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY")
	if isDERKey(content) {
		block, err = &pem.Block{Type: "PRIVATE KEY", Bytes: content}, nil // crypto/tls tries all three forms
	}
	if err != nil || first {
		return err
	}
	if err := f.replace("sslkey", pem.EncodeToMemory(block)); err != nil {
		return fmt.Errorf("does not begin with a key in PEM format; convert it with openssl pkey: %w", err)
	}
	return nil
}

// unreadBlocks has the problem with each kind of block that libpq reads, and pgx does not.
var unreadBlocks = map[string]string{
	"ENCRYPTED PRIVATE KEY": "is an encrypted PKCS #8 key, which is not supported; convert it with openssl pkey -traditional -aes256, or decrypt it with openssl pkey",
	"TRUSTED CERTIFICATE":   "has a TRUSTED CERTIFICATE, which is not supported; convert it with openssl x509",
}

// findBlock returns the first PEM block with one of these types, and whether no other block precedes it.
func findBlock(content []byte, types ...string) (block *pem.Block, first bool, err error) {
	if isDER(content) {
		return nil, false, errors.New("is in the binary format DER or PKCS #12; convert it to PEM with openssl")
	}
	rest, err := textfile.ReadAll(bytes.NewReader(content))
	if err != nil {
		return nil, false, err
	}
	problem := "contains no " + strings.ToLower(types[0]) + " in PEM format"
	for first = true; ; first = false {
		switch block, rest = pem.Decode(rest); {
		case block == nil:
			return nil, false, errors.New(problem)
		case slices.Contains(types, block.Type):
			return block, first, nil
		case strings.HasSuffix(block.Type, types[0]) && unreadBlocks[block.Type] != "":
			problem = unreadBlocks[block.Type]
		}
	}
}

// isDER reports whether content is one sequence of ASN.1.
func isDER(content []byte) bool {
	var value asn1.RawValue
	rest, err := asn1.Unmarshal(content, &value)
	return err == nil && len(rest) == 0 && content[0] == 0x30
}

// isDERKey reports whether content is a key in DER that is not encrypted.
func isDERKey(content []byte) bool {
	_, notPKCS8 := x509.ParsePKCS8PrivateKey(content)
	_, notRSA := x509.ParsePKCS1PrivateKey(content)
	_, notEC := x509.ParseECPrivateKey(content)
	return notPKCS8 == nil || notRSA == nil || notEC == nil
}

// AddIssuers completes the client's certificate with the intermediate authorities among roots, as libpq and lib/pq do.
// config may be nil.
func AddIssuers(config *tls.Config, roots []byte) {
	if config == nil || len(config.Certificates) != 1 {
		return
	}
	var intermediates []*x509.Certificate
	for block, rest := pem.Decode(roots); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && !bytes.Equal(c.RawIssuer, c.RawSubject) {
			intermediates = append(intermediates, c)
		}
	}
	own := config.Certificates[0]
	for range intermediates {
		last, err := x509.ParseCertificate(own.Certificate[len(own.Certificate)-1])
		i := slices.IndexFunc(intermediates, func(c *x509.Certificate) bool { return err == nil && last.CheckSignatureFrom(c) == nil })
		if i < 0 {
			break
		}
		own.Certificate = append(slices.Clip(own.Certificate), intermediates[i].Raw)
	}
	config.Certificates = []tls.Certificate{own}
}
