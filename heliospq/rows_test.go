package heliospq

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"testing"
)

// escapeBytea returns the text of value with bytea_output=escape (byteaout in varlena.c).
func escapeBytea(value []byte) (text []byte) {
	for _, c := range value {
		switch {
		case c == '\\':
			text = append(text, `\\`...)
		case c < ' ' || c > '~':
			text = fmt.Appendf(text, `\%03o`, c)
		default:
			text = append(text, c)
		}
	}
	return text
}

func FuzzParseBytea(f *testing.F) {
	for _, seed := range []string{"", `\x`, `\x00ff`, `\x0`, `a\\b\001`, `\`, `\40`, `\400`, "\x00\xff"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		values := [][]byte{input}
		if parsed, err := parseBytea(input); err == nil {
			values = append(values, parsed.([]byte))
		}
		for _, want := range values {
			for _, text := range [][]byte{hex.AppendEncode([]byte(`\x`), want), escapeBytea(want)} {
				value, err := parseBytea(text)
				if got, _ := value.([]byte); err != nil || got == nil || !bytes.Equal(got, want) {
					t.Errorf("parseBytea(%q) = %#v, %v, want %q", text, value, err, want)
				}
			}
		}
	})
}

func TestParseByteaRefusesBrokenTexts(t *testing.T) {
	for _, text := range []string{`\x0`, `\xzz`, `\`, `a\40`, `\400`, `\08a`} {
		if got, err := parseBytea([]byte(text)); err == nil {
			t.Errorf("parseBytea(%q) = %q, want an error", text, got)
		}
	}
}
