package tier

import (
	"slices"
	"testing"
)

func TestATierIncludesThoseBeforeIt(t *testing.T) {
	for run, want := range map[string][]string{
		"quick":   {"quick"},
		"ci":      {"quick", "ci"},
		"nightly": {"quick", "ci", "nightly"},
		"":        {"quick", "ci", "nightly"},
	} {
		t.Setenv(Var, run)
		var ran []string
		for i, declare := range []func(testing.TB){Quick, CI, Nightly} {
			t.Run(names[i]+" in "+run, func(t *testing.T) {
				declare(t)
				ran = append(ran, names[i])
			})
		}
		if !slices.Equal(ran, want) {
			t.Errorf("with %s=%s, the tests of %v ran, want %v", Var, run, ran, want)
		}
	}
}

func TestAnUnknownTierIsAnError(t *testing.T) {
	for run, name := range map[string]string{"weekly": "quick", "ci": "weekly"} {
		t.Setenv(Var, run)
		if _, err := Runs(name); err == nil {
			t.Errorf("with %s=%s, Runs(%q) returned no error", Var, run, name)
		}
	}
}
