package cli

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Printable returns text in which characters that control a terminal are replaced by their
// codes, such as \x1b. Much of what is printed comes from others: the application_name of a
// standby, an error of a server, the name of a table.
func Printable(text string) string {
	if !strings.ContainsFunc(text, controls) {
		return text
	}
	var b strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		switch {
		case r == utf8.RuneError && size == 1, r < utf8.RuneSelf && controls(r):
			fmt.Fprintf(&b, `\x%02x`, text[0])
		case controls(r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteString(text[:size])
		}
		text = text[size:]
	}
	return b.String()
}

// controls() reports whether a character may change how a terminal shows other text. These are
// control characters, line separators, and characters that change the direction of the text.
func controls(r rune) bool {
	return unicode.IsControl(r) || r == utf8.RuneError || unicode.Is(unicode.Bidi_Control, r) || r == '\u2028' || r == '\u2029'
}

// PlainText returns a writer for text without colours. It passes on line breaks and tabs,
// and makes everything else [Printable].
func PlainText(w io.Writer) io.Writer { return plainWriter{w} }

type plainWriter struct{ to io.Writer }

// Write implements [io.Writer]. The text must not end within a character.
func (w plainWriter) Write(text []byte) (int, error) {
	var b strings.Builder
	for line := range strings.Lines(string(text)) {
		line, end := strings.CutSuffix(line, "\n")
		for n, field := range strings.Split(line, "\t") {
			if n > 0 {
				b.WriteByte('\t')
			}
			b.WriteString(Printable(field))
		}
		if end {
			b.WriteByte('\n')
		}
	}
	if _, err := io.WriteString(w.to, b.String()); err != nil {
		return 0, err
	}
	return len(text), nil
}

// Count formats a number with its noun: "1 client", "8 clients".
func Count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return strconv.Itoa(n) + " " + what + "s"
}

// Milliseconds returns d with three decimals.
func Milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// ReadableBytes returns a number of bytes in a readable unit.
func ReadableBytes(n int64) string {
	for _, u := range []struct {
		name  string
		bytes int64
	}{{"TB", 1 << 40}, {"GB", 1 << 30}, {"MB", 1 << 20}, {"kB", 1 << 10}} {
		if n >= 10*u.bytes {
			return fmt.Sprintf("%d %s", n/u.bytes, u.name)
		}
	}
	return fmt.Sprintf("%d B", n)
}

// Shorten formats text as one line of at most width characters.
func Shorten(text string, width int) string {
	const enough = 16 // bytes to read for each character of the result
	head := text[:min(len(text), enough*width)]
	line := []rune(strings.Join(strings.FieldsFunc(head, isBlank), " "))
	if len(line) <= width && len(head) == len(text) {
		return string(line)
	}
	return strings.TrimSpace(string(line[:min(len(line), width-1)])) + "…"
}

// isBlank reports whether r is white space or not printable.
func isBlank(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }
