package main

import (
	"flag"
	"regexp"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/config"
)

// loadSample loads the sample of helios.conf, after it has removed the given prefix of lines.
func loadSample(t *testing.T, prefix string, flags ...string) *config.Effective {
	t.Helper()
	var sample strings.Builder
	must.OK(t, writeSample(&sample))
	text := regexp.MustCompile(`(?m)^`+prefix+`(\w+ = )`).ReplaceAllString(sample.String(), "$1")
	file := must.TempFile(t, "helios.conf", text)
	fs := flag.NewFlagSet("config", flag.ContinueOnError)
	loader := config.Register(fs)
	must.OK(t, fs.Parse(append(flags, "--config", file)))
	effective, err := loader.Load(nil)
	if err != nil {
		t.Fatalf("the sample without %q before its settings: %v", prefix, err)
	}
	return effective
}

func TestSampleHasEverySettingWithItsDefault(t *testing.T) {
	tier.Quick(t)
	flags := []string{"--name", "n1", "--pgdata", "/n1"}
	defaults := loadSample(t, "", flags...).Settings
	for i, s := range loadSample(t, "#", flags...).Settings {
		if s.From == config.FromDefault || s.Value != defaults[i].Value {
			t.Errorf("%s is %q from %s, want %q from the sample", s.Name, s.Value, s.From, defaults[i].Value)
		}
	}
}

func TestExampleInTheSampleIsAWholeConfiguration(t *testing.T) {
	tier.Quick(t)
	if got := loadSample(t, "#   ").Config.Peers; len(got) != 3 {
		t.Errorf("peers = %q, want three", got)
	}
}
