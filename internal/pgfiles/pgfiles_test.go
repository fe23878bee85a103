package pgfiles

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/text/encoding/unicode"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// home makes a home directory with files of all kinds, each changed by save.
func home(t *testing.T, save func(string) string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"PGPASSWORD", "PGPASSFILE", "PGSERVICE", "PGSERVICEFILE", "PGSSLROOTCERT", "PGSSLCERT", "PGSSLKEY"} {
		t.Setenv(name, "")
	}
	t.Setenv("HOME", dir)
	t.Setenv("TMPDIR", filepath.Join(dir, ".postgresql"))
	public, private, _ := ed25519.GenerateKey(nil)
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	must.OK(t, err)
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	certText := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}))
	os.Mkdir(filepath.Join(dir, ".postgresql"), 0o700)
	for name, text := range map[string]string{
		".pgpass": "*:*:*:app:default\n", "other": "*:*:*:app:other\n", "empty": "nothing\n",
		".pg_service.conf":     "[shop]\nuser=app\npassfile=" + filepath.Join(dir, "other") + "\n",
		".postgresql/root.crt": certText, ".postgresql/postgresql.crt": certText,
		".postgresql/postgresql.key": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})),
	} {
		must.OK(t, os.WriteFile(filepath.Join(dir, name), []byte(save(strings.ReplaceAll(text, "\n", "\r\n"))), 0o600))
	}
	return dir
}

func withMark(text string) string { return "\ufeff" + text }

func TestFilesAreReadFromEveryPlace(t *testing.T) {
	for name, save := range map[string]func(string) string{
		"mark": withMark,
		"UTF-16": func(text string) string {
			text, _ = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
			return text
		},
	} {
		for _, tt := range []struct{ conninfo, variable, value, password string }{
			{"host=db user=app", "PGAPPNAME", "x", "default"},
			{"postgres://app@db/shop", "PGAPPNAME", "x", "default"},
			{"postgres://app@db/shop?passfile=HOME/other", "PGAPPNAME", "x", "other"},
			{"host=db,db2 user=app passfile=HOME/other", "PGPASSFILE", "HOME/.pgpass", "other"},
			{"host=db user=app", "PGPASSFILE", "HOME/other", "other"},
			{"host=db service=shop", "PGPASSFILE", "HOME/.pgpass", "other"},
			{"host=db", "PGSERVICE", "shop", "other"},
		} {
			dir := home(t, save)
			t.Setenv(tt.variable, strings.ReplaceAll(tt.value, "HOME", dir))
			c, err := Parse(strings.ReplaceAll(tt.conninfo, "HOME", dir), pgconn.ParseConfig)
			if err != nil || c.Password != tt.password || c.TLSConfig.RootCAs == nil || len(c.TLSConfig.Certificates) != 1 {
				t.Errorf("%s: %+v: %+v, %v; want the password and certificates", name, tt, c, err)
			}
			if left, _ := filepath.Glob(filepath.Join(dir, ".postgresql", "helios*")); len(left) > 0 {
				t.Errorf("%s: %+v: copies remain in %s", name, tt, left)
			}
		}
	}
}

func TestErrorsNameTheFile(t *testing.T) {
	dir := home(t, withMark)
	empty := filepath.Join(dir, "empty")
	for _, parameters := range []string{"sslrootcert=", "sslkey=", "service=shop servicefile="} {
		if _, err := Parse("host=db "+parameters+empty, pgconn.ParseConfig); err == nil || !strings.Contains(err.Error(), empty) {
			t.Errorf("%s: %v, want an error with %s", parameters, err, empty)
		}
	}
	t.Setenv("TMPDIR", empty)
	if _, err := Parse("host=db", pgconn.ParseConfig); err == nil || !strings.Contains(err.Error(), ".pgpass has a byte order mark") {
		t.Errorf("without a temporary directory: %v, want the file and the cause", err)
	}
}
