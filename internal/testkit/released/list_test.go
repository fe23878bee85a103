package released

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestCompareFindsMissingChangedAndNewEntries(t *testing.T) {
	released := Entries{"helios ping": "command", "helios ping --json": "switch", "max_lag": "duration"}
	for name, tt := range map[string]struct {
		now              Entries
		broken, unlisted []string
	}{
		"the same": {released, nil, nil},
		"missing":  {Entries{"helios ping": "command", "max_lag": "duration"}, []string{"helios ping --json: switch (is missing)"}, nil},
		"changed": {
			Entries{"helios ping": "command", "helios ping --json": "switch", "max_lag": "number"},
			[]string{"max_lag: duration (is now number)"},
			nil,
		},
		"new": {
			Entries{"helios ping": "command", "helios ping --json": "switch", "max_lag": "duration", "HELIOS_TLS": "", "zone": "text"},
			nil,
			[]string{"HELIOS_TLS", "zone: text"},
		},
	} {
		broken, unlisted := Compare(released, tt.now)
		if !slices.Equal(broken, tt.broken) || !slices.Equal(unlisted, tt.unlisted) {
			t.Errorf("%s: Compare = %q, %q, want %q, %q", name, broken, unlisted, tt.broken, tt.unlisted)
		}
	}
}

// A report is a test that records its error messages.
type report struct {
	testing.TB

	text string
}

func (r *report) Helper() {}

func (r *report) Errorf(format string, args ...any) { r.text += fmt.Sprintf(format, args...) }

func TestAListOnlyGrows(t *testing.T) {
	const before = "a: number\nb: text\n"
	for name, tt := range map[string]struct {
		add    bool
		now    Entries
		list   string
		report string // expected part of the error message; "" for no error
	}{
		"nothing changed":                {true, Entries{"a": "number", "b": "text"}, before, ""},
		"new":                            {false, Entries{"a": "number", "b": "text", "c": ""}, before, "Run make api"},
		"new, with make api":             {true, Entries{"a": "number", "b": "text", "c": ""}, before + "c\n", ""},
		"missing, with make api":         {true, Entries{"a": "number"}, before, "b: text (is missing)"},
		"changed and new, with make api": {true, Entries{"a": "text", "b": "text", "c": ""}, before, "a: number (is now text)"},
		"missing, with advice":           {false, Entries{"a": "number"}, before, "mark it Deprecated:"},
	} {
		t.Run(name, func(t *testing.T) {
			was := *add
			t.Cleanup(func() { *add = was })
			*add = tt.add
			file := must.TempFile(t, "list.txt", before)
			got := report{TB: t}
			Check(&got, file, tt.now)
			if !strings.Contains(got.text, tt.report) || (got.text == "") != (tt.report == "") {
				t.Errorf("Check reported %q, want %q in it", got.text, tt.report)
			}
			if list, err := os.ReadFile(file); err != nil || string(list) != tt.list {
				t.Errorf("the list is now %q, %v, want %q", list, err, tt.list)
			}
		})
	}
}

func TestSettingListsTheAcceptedValues(t *testing.T) {
	oneOf := func(accepted ...string) func(string) error {
		return func(value string) error {
			if slices.Contains(accepted, value) {
				return nil
			}
			return fmt.Errorf("%q is not accepted", value)
		}
	}
	for name, tt := range map[string]struct {
		words string
		set   func(string) error
		want  string
	}{
		"text":      {"host:port", func(string) error { return nil }, "x: text\n"},
		"a switch":  {"", oneOf("true", "false", "1"), "x: switch\n"},
		"a time":    {"", oneOf("3s"), "x: duration\n"},
		"a number":  {"", oneOf("3", "7"), "x: number\n"},
		"some word": {"json | text | xml", oneOf("json", "text"), "x: word\nx=json\nx=text\n"},
	} {
		if got := string(Setting("x", tt.words, tt.set).Format()); got != tt.want {
			t.Errorf("%s: Setting = %q, want %q", name, got, tt.want)
		}
	}
}
