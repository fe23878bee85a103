package config_test

import (
	"cmp"
	"flag"
	"maps"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/released"
	"github.com/heliosdb/helios/server/config"
)

// loadSettings returns the settings that result from an environment.
func loadSettings(t *testing.T, environ []string) []config.Setting {
	t.Helper()
	effective, err := config.Register(flag.NewFlagSet("", flag.ContinueOnError)).Load(environ)
	if effective == nil { // Load returns conflicting values together with an error
		t.Fatal(err)
	}
	return effective.Settings
}

func TestReleasedSettingsStay(t *testing.T) {
	now := released.Entries{}
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	config.Register(flags)
	var environ []string
	for _, k := range config.Keys() {
		maps.Copy(now, released.Setting(k.Name, k.Values, flags.Lookup(k.Name).Value.Set))
		example, _, _ := strings.Cut(cmp.Or(k.Default, k.Values), " | ")
		environ = append(environ, "HELIOS_"+strings.ToUpper(k.Name)+"="+example)
	}
	for _, s := range loadSettings(t, environ) {
		if s.From == config.FromEnvironment {
			now[s.Where] = s.Name
		}
	}
	file := must.TempFile(t, "helios.conf", "priority = 7\n")
	for _, s := range loadSettings(t, []string{"HELIOS_CONFIG=" + file}) {
		if s.From == config.FromFile {
			now["HELIOS_CONFIG"] = "file with settings"
		}
	}
	released.Check(t, "../../api/settings.txt", now)
}
