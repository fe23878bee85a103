package pgfiles

import (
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
