package textfile

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func inUTF16(order unicode.Endianness, text string) string {
	encoded, _ := unicode.UTF16(order, unicode.IgnoreBOM).NewEncoder().String(text)
	return encoded
}

func zipped(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	io.WriteString(w, text)
	w.Close()
	return b.String()
}

func TestAllWaysToSaveATextAreRead(t *testing.T) {
	const text, windows = "zone = köln\nname = 🐘\n", "zone = köln\r\nname = 🐘\r\n"
	for name, content := range map[string]string{
		"plain": text, "CRLF": windows, "CRCRLF": strings.ReplaceAll(windows, "\r", "\r\r"), "mark": mark + windows,
		"joined files": mark + "zone = köln\n" + mark + "name = 🐘\n",
		"UTF-16LE":     inUTF16(unicode.LittleEndian, mark+windows), "UTF-16BE": inUTF16(unicode.BigEndian, mark+windows),
		"UTF-16LE without mark": inUTF16(unicode.LittleEndian, text), "UTF-16BE without mark": inUTF16(unicode.BigEndian, text),
		"gzip": zipped(text), "gzip of UTF-16": zipped(inUTF16(unicode.LittleEndian, mark+text)),
	} {
		for _, r := range []io.Reader{strings.NewReader(content), iotest.OneByteReader(strings.NewReader(content))} {
			if got, err := ReadAll(r); err != nil || string(got) != text {
				t.Errorf("%s: ReadAll(%T) = %q, %v, want %q", name, r, got, err, text)
			}
		}
		if plain := name == "plain" || strings.HasSuffix(name, "CRLF"); plain != (Obstacle([]byte(content)) == "") {
			t.Errorf("%s: Obstacle = %q", name, Obstacle([]byte(content)))
		}
	}
	if got, err := ReadAll(strings.NewReader("a\rb\r")); err != nil || string(got) != "a\nb" {
		t.Errorf("carriage returns alone: %q, %v, want two lines", got, err)
	}
}

func TestOtherFormatsAreRefusedByName(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	for want, content := range map[string]string{
		"zstd": "\x28\xb5\x2f\xfd\x04X", "xz": "\xfd7zXZ\x00\x00", "bzip2": "BZh91AY&SY\x01", "zip": "PK\x03\x04\x14", "pg_restore": "PGDMP\x01\x0e",
		"tar": zipped(strings.Repeat("\x00", 257) + "ustar  \x00"), "UTF-32": "\xff\xfe\x00\x00a\x00\x00\x00",
		"parts in UTF-16": "name = a long enough line\nz\x00o\x00", "unexpected EOF": zipped("name = n1\n")[:15],
	} {
		must.OK(t, os.WriteFile(file, []byte(content), 0o600))
		if _, err := ReadFile(file); err == nil || !strings.HasPrefix(err.Error(), file+": ") || !strings.Contains(err.Error(), want) {
			t.Errorf("ReadFile(%q): %v, want the name of the file and %q", content, err, want)
		}
	}
}

func TestALineIsPassedOnBeforeTheNextIsTyped(t *testing.T) {
	in, err := NewReader(io.MultiReader(strings.NewReader("END\n"), iotest.ErrReader(io.ErrNoProgress)))
	must.OK(t, err)
	got := make([]byte, 100)
	if n, err := in.Read(got); err != nil || string(got[:n]) != "END\n" {
		t.Errorf("Read = %q, %v, want the first line", got[:n], err)
	}
}

func FuzzTextIsReadAsSaved(f *testing.F) {
	for _, seed := range []string{"", "a\nb", "\xef\xbb", "\r\r", "\xff\xfe\x00\xd8", strings.Repeat("ä\n", 5000)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := ReadAll(strings.NewReader(text)); err == nil && bytes.Contains(got, []byte("\r\n")) {
			t.Errorf("ReadAll(%q) = %q, which has CRLF", text, got)
		}
		if !utf8.ValidString(text) || strings.ContainsAny(text, "\r\x00"+mark) {
			return
		}
		saved := inUTF16(unicode.LittleEndian, mark+"#\r\n"+strings.ReplaceAll(text, "\n", "\r\n"))
		if got, err := ReadAll(strings.NewReader(saved)); err != nil || string(got) != "#\n"+text {
			t.Errorf("ReadAll(%q) = %q, %v, want %q", saved, got, err, "#\n"+text)
		}
	})
}
