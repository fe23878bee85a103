package cli

import (
	"errors"
	"strings"
	"testing"
)

func TestTextOfOthersDoesNotControlTheTerminal(t *testing.T) {
	const hostile = "n2\x1b[2J\x1b]0;owned\x07\u009b31m\r\x7f\u202e\nn9\tup\xff"
	const want = `n2\x1b[2J\x1b]0;owned\x07\u009b31m\x0d\x7f\u202e\x0an9\x09up\xff`
	if got := Printable(hostile); got != want {
		t.Errorf("printable = %s, want %s", got, want)
	}
	if got := Printable("größe 1.5 µs · 表"); got != "größe 1.5 µs · 表" {
		t.Errorf("printable changes ordinary text to %s", got)
	}
	table := NewTable("MEMBER")
	table.Add(Cell{Text: hostile})
	for name, write := range map[string]func(*strings.Builder) error{
		"a table": func(b *strings.Builder) error { return table.Write(b) },
		"an error": func(b *strings.Builder) error {
			(&ExitError{Err: errors.New(hostile), Hint: hostile}).print(b)
			return nil
		},
		"plain text": func(b *strings.Builder) error { _, err := PlainText(b).Write([]byte(hostile)); return err },
	} {
		t.Run(name, func(t *testing.T) {
			var b strings.Builder
			if err := write(&b); err != nil {
				t.Fatal(err)
			}
			if i := strings.IndexFunc(b.String(), func(r rune) bool { return r != '\n' && r != '\t' && controls(r) }); i >= 0 {
				t.Errorf("the output contains the control character %q: %q", b.String()[i], b.String())
			}
		})
	}
}

func TestShortenMakesOneLine(t *testing.T) {
	for name, tt := range map[string]struct {
		text string
		want string
	}{
		"fits":                 {"SELECT 1", "SELECT 1"},
		"fits exactly":         {"0123456789", "0123456789"},
		"one too long":         {"0123456789a", "012345678…"},
		"white space and bell": {" a\n\tb\x00\x07c ", "a b c"},
		"letters, not bytes":   {"ääääääääää", "ääääääääää"},
		"much white space":     {strings.Repeat(" ", 1000) + "a", "…"},
		"empty":                {"", ""},
	} {
		t.Run(name, func(t *testing.T) {
			if got := Shorten(tt.text, 10); got != tt.want {
				t.Errorf("shorten(%q, 10) = %q, want %q", tt.text, got, tt.want)
			}
		})
	}
}
