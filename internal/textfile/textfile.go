package textfile

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	mark = "\ufeff"
	// MaxSize limits the text that ReadFile returns.
	MaxSize = 16 << 20
	// maxLine limits a line, so that a reader of lines needs no limit of its own.
	maxLine = 64 << 20
)

// ReadFile returns the text in a small file, such as a configuration or a certificate. Errors name
// the file.
func ReadFile(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // it was only read
	text, err := ReadAll(f)
	return text, Named(name, err)
}

// ReadAll returns the text in r, which may have up to 16 MB.
func ReadAll(r io.Reader) ([]byte, error) {
	in, err := NewReader(r)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(in, MaxSize+1))
	switch {
	case err != nil:
		return nil, err
	case bytes.IndexByte(text, 0) >= 0:
		return nil, ErrBinary
	case len(text) > MaxSize:
		return nil, fmt.Errorf("has more than %d MB", MaxSize>>20)
	}
	return text, nil
}

// ErrBinary is the error for a text with zero bytes. PowerShell's >> makes one if it appends to
// UTF-8.
var ErrBinary = errors.New("is not text, or has parts in UTF-16; save it as UTF-8")

// Named adds the name of a file to err, unless err is nil or has a name.
func Named(name string, err error) error {
	if _, named := errors.AsType[*fs.PathError](err); err == nil || named {
		return err
	}
	return fmt.Errorf("%s: %w", name, err)
}

// NewReader returns the text in r. It waits for the first bytes of r, but never for more than a
// line, so r may be a terminal. Reading fails within a line of more than 64 MB.
func NewReader(r io.Reader) (io.Reader, error) { return NewDelimitedReader(r, '\n') }

// NewDelimitedReader is like [NewReader], but its limit applies to the text between two delimiters.
func NewDelimitedReader(r io.Reader, delimiter byte) (io.Reader, error) {
	in, start, err := begin(r)
	if err == nil && bytes.HasPrefix(start, []byte("\x1f\x8b")) {
		if r, err = gzip.NewReader(in); err == nil {
			in, start, err = begin(r)
		}
	}
	if err != nil {
		return nil, err
	}
	for _, f := range foreign {
		if len(start) > f.at && bytes.HasPrefix(start[f.at:], []byte(f.magic)) {
			return nil, errors.New(f.problem)
		}
	}
	if order, is := utf16Order(start); is {
		if in, start, err = begin(transform.NewReader(in, unicode.UTF16(order, unicode.IgnoreBOM).NewDecoder())); err != nil {
			return nil, err
		}
	}
	onlyCR := !bytes.Contains(start, []byte("\n")) && bytes.Contains(bytes.TrimRight(start, "\r"), []byte("\r"))
	return &lineLimit{in: transform.NewReader(in, &lines{onlyCR: onlyCR}), delimiter: delimiter}, nil
}

// A lineLimit fails as soon as a line is longer than maxLine.
type lineLimit struct {
	in        io.Reader // returns far less than maxLine at a time
	delimiter byte
	ended     int // number of complete lines
	length    int // of the line after them
}

// Read implements [io.Reader].
func (l *lineLimit) Read(p []byte) (n int, err error) {
	if l.length <= maxLine {
		n, err = l.in.Read(p)
	}
	first := bytes.IndexByte(p[:n], l.delimiter)
	if first < 0 || len(bytes.TrimLeft(p[:n], "\x00")) == 0 { // endless zeros are no endless list of empty lines
		first = n
	}
	l.length += first
	if l.length > maxLine {
		return 0, fmt.Errorf("line %d has more than %d MB; divide or remove it", l.ended+1, maxLine>>20)
	}
	if first < n {
		l.ended += bytes.Count(p[:n], []byte{l.delimiter})
		l.length = n - 1 - bytes.LastIndexByte(p[:n], l.delimiter)
	}
	return n, err
}

// begin returns a reader for all of r, and the first bytes of r.
func begin(r io.Reader) (*bufio.Reader, []byte, error) {
	const longestMagic = 8
	in := bufio.NewReader(r)
	for n := 1; ; n++ {
		_, err := in.Peek(n)
		start, _ := in.Peek(in.Buffered()) // these bytes are in the buffer
		switch {
		case errors.Is(err, io.EOF): // a terminal reports the end only once
			return bufio.NewReader(bytes.NewReader(start)), start, nil
		case err != nil:
			return nil, nil, err
		case len(start) >= longestMagic || bytes.ContainsRune(start, '\n'):
			return in, start, nil
		}
	}
}

const isDER = "is in the binary format DER or PKCS #12; convert it to PEM with openssl"

// foreign are the signatures of formats that are not read, from the database of file(1).
var foreign = []struct {
	at             int
	magic, problem string
}{
	{0, "\x28\xb5\x2f\xfd", "is compressed with zstd; unpack it with zstd -d"},
	{0, "\xfd7zXZ\x00", "is compressed with xz; unpack it with xz -d"},
	{4, "1AY&SY", "is compressed with bzip2; unpack it with bzip2 -d"},
	{0, "\x04\x22\x4d\x18", "is compressed with lz4; unpack it with lz4 -d"},
	{0, "\x1f\x8b", "is compressed twice with gzip; unpack it with gzip -d"},
	{0, "\x1f\x9d", "is compressed with compress; unpack it with gzip -d"},
	{0, "PK\x03\x04", "is a zip archive or a spreadsheet; unpack it, or save it as CSV"},
	{0, "7z\xbc\xaf", "is a 7z archive; unpack it"},
	{257, "ustar\x00", "is a tar archive; unpack it"},
	{257, "ustar  \x00", "is a tar archive; unpack it"},
	{0, "PGDMP\x01", "is an archive of pg_dump; convert it with pg_restore -f FILE.sql"},
	{0, "LPKSHHRH", "is a binary journal; print it with journalctl --file"},
	{0, `{\rtf`, "is rich text (RTF); save it as plain text"},
	{0, "\x30\x82", isDER},
	{0, "\x30\x81", isDER},
	{0, "\x30\x77\x02\x01\x01", isDER}, // a key for P-256 (RFC 5915)
	{0, "\x30\x2e\x02\x01\x00", isDER}, // a key for Ed25519 (RFC 8410)
	{0, "\xff\xfe\x00\x00", "is in UTF-32; save it as UTF-8"},
	{0, "\x00\x00\xfe\xff", "is in UTF-32; save it as UTF-8"},
}

// utf16Order reports whether a text with this start is in UTF-16. Without a byte order mark, it
// relies on the zero byte that each ASCII character has.
func utf16Order(start []byte) (order unicode.Endianness, is bool) {
	var zeros [2]int
	start = start[:min(len(start), 512)]
	for i, b := range start {
		if b == 0 {
			zeros[i%2]++
		}
	}
	mostly := func(at int) bool { return zeros[at] > 1 && zeros[at] > len(start)/4 && zeros[1-at] <= zeros[at]/8 }
	switch {
	case bytes.HasPrefix(start, []byte("\xfe\xff")):
		return unicode.BigEndian, true
	case bytes.HasPrefix(start, []byte("\xff\xfe")), mostly(1):
		return unicode.LittleEndian, true
	}
	return unicode.BigEndian, mostly(0)
}

// Obstacle returns why a program that expects plain UTF-8, such as libpq, misreads content: "is in
// UTF-16", for example. It returns "" if there is no reason. CRLF is none.
func Obstacle(content []byte) string {
	_, utf16 := utf16Order(content)
	switch {
	case utf16:
		return "is in UTF-16"
	case bytes.HasPrefix(content, []byte(mark)), bytes.Contains(content, []byte("\n"+mark)):
		return "has a byte order mark"
	case bytes.HasPrefix(content, []byte("\x1f\x8b")):
		return "is compressed with gzip"
	case !bytes.Contains(content, []byte("\n")) && bytes.Contains(bytes.TrimRight(content, "\r"), []byte("\r")):
		return "has carriage returns between its lines"
	}
	return ""
}

// lines removes carriage returns from the end of each line, and byte order marks from its start.
// Files that were joined with cat have a mark in the middle.
type lines struct {
	transform.NopResetter

	onlyCR bool // a carriage return alone ends a line
	within bool // the next byte is not the first of a line
}

// Transform implements [transform.Transformer].
func (l *lines) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	for nSrc < len(src) {
		rest := src[nSrc:]
		put, used := l.next(rest, atEOF)
		if used == 0 {
			return nDst, nSrc, transform.ErrShortSrc
		}
		n := copy(dst[nDst:], put)
		if n > 0 {
			l.within = put[n-1] != '\n'
		}
		if n < len(put) {
			return nDst + n, nSrc + n, transform.ErrShortDst
		}
		nDst, nSrc = nDst+n, nSrc+used
	}
	return nDst, nSrc, nil
}

// next returns the output for the first used bytes of src. used is 0 if it needs more input.
func (l *lines) next(src []byte, atEOF bool) (put []byte, used int) {
	switch {
	case !l.within && bytes.HasPrefix(src, []byte(mark)):
		return nil, len(mark)
	case !l.within && !atEOF && len(src) < len(mark) && mark[:len(src)] == string(src):
		return nil, 0
	case src[0] != '\r':
		used = len(src)
		if end := bytes.IndexByte(src, '\n'); end >= 0 {
			used = end + 1
		}
		if end := bytes.IndexByte(src[:used], '\r'); end >= 0 {
			used = end
		}
		return src[:used], used
	case len(src) == 1 && !atEOF:
		return nil, 0
	case len(src) == 1 || src[1] == '\n' || src[1] == '\r': // a terminal adds a second one
		return nil, 1
	case l.onlyCR:
		return []byte("\n"), 1
	}
	return src[:1], 1
}
