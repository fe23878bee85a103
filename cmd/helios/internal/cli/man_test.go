package cli

import "testing"

func TestTextStaysTextInManPages(t *testing.T) {
	for text, want := range map[string]string{
		".so file\n.br": `\&.so file` + "\n" + `\&.br`,
		"'quoted' a.b":  `\(aqquoted\(aq a.b`,
		`--x \n "~"`:    `\-\-x \en \(dq\(ti\(dq`,
		"…5 µs":         `\&...5 \[u00B5]s`,
	} {
		if got := roff(text); got != want {
			t.Errorf("roff(%q) = %q, want %q", text, got, want)
		}
	}
}
