package cli

import (
	"bytes"
	"errors"
	"strings"
	"testing"
)

func TestFlagsAtAnyPosition(t *testing.T) {
	for name, tt := range map[string]struct {
		args []string
		rest string
		json bool
	}{
		"before":              {[]string{"--json", "a", "b"}, "a b", true},
		"between":             {[]string{"a", "--json", "b"}, "a b", true},
		"behind":              {[]string{"a", "b", "-json"}, "a b", true},
		"behind two dashes":   {[]string{"a", "--", "--json"}, "a --json", false},
		"flag and two dashes": {[]string{"--json", "--", "-b"}, "-b", true},
		"a comment":           {[]string{"-- --json\nSELECT 1"}, "-- --json\nSELECT 1", false},
		"a dash":              {[]string{"-", "a"}, "- a", false},
	} {
		t.Run(name, func(t *testing.T) {
			fs := NewFlagSet("x")
			asJSON := fs.Bool("json", false, "")
			rest, err := parseFlags(fs, tt.args)
			if err != nil || strings.Join(rest, " ") != tt.rest || *asJSON != tt.json {
				t.Errorf("parseFlags(%q) = %q, %v with json=%v, want %q with json=%v", tt.args, rest, err, *asJSON, tt.rest, tt.json)
			}
		})
	}
}

func TestFailureIsPrintedOnOneLineWithAHint(t *testing.T) {
	var out bytes.Buffer
	f := &ExitError{Err: errors.Join(errors.New("helios: node n1: gone"), errors.New("and n2")), Hint: "wait"}
	f.print(&out)
	if want := "helios: node n1: gone; and n2\nhint: wait\n"; out.String() != want {
		t.Errorf("print wrote %q, want %q", out.String(), want)
	}
}
