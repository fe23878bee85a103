package config

import (
	"slices"
	"strings"
	"testing"
)

func TestCloneCommandIsSplitIntoArguments(t *testing.T) {
	for text, want := range map[string][]string{
		"":                                 nil,
		"pg_basebackup  -D %p\t-d %s":      {"pg_basebackup", "-D", "%p", "-d", "%s"},
		`"/my bin/copy" --to="%p" "" 50%%`: {"/my bin/copy", "--to=%p", "", "50%%"},
		`copy "say ""$HOME"";" %p *`:       {"copy", `say "$HOME";`, "%p", "*"},
	} {
		var got cloneCommand
		if err := got.Set(text); err != nil || !slices.Equal(got, want) {
			t.Errorf("Set(%q) = %q, %v; want %q", text, []string(got), err, want)
		}
	}
}

func TestWrongCloneCommandsAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		"pgbackrest restore":       "lacks %p",
		"copy %%p":                 "lacks %p",
		"copy %p %f":               `"%f" has no meaning`,
		"copy %p 5%":               `"%" has no meaning`,
		`copy "%p`:                 "not closed",
		"fetch | tar -xC %p":       "not run by a shell",
		"copy %p >/tmp/clone.log ": "not run by a shell",
		"bin/copy %p":              "absolute path",
	} {
		if err := new(cloneCommand).Set(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Set(%q) = %v, want an error with %q", text, err, want)
		}
	}
}

func FuzzCloneCommand(f *testing.F) {
	f.Add(`"/my bin/copy" --to="%p" "" """" a"b c"d`)
	f.Fuzz(func(t *testing.T, text string) {
		var first, second cloneCommand
		if first.Set(text) != nil {
			return
		}
		if err := second.Set(first.String()); err != nil || !slices.Equal(first, second) {
			t.Errorf("%q is printed as %q, which is %q, %v", []string(first), first.String(), []string(second), err)
		}
	})
}
