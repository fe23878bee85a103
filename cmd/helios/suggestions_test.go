package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestATypingErrorSuggestsNoOrder(t *testing.T) {
	tier.Quick(t)
	for _, line := range []string{
		"init", "start", "restore", "settings get", "reint", "switchovr", "failovr", "promot", "paus", "resum", "leav", "maintenanc", "update", "hba remov",
		"hba ad", "parameters rest", "parameters sat", "replicas remov", "upgrade rollbak", "upgrade stat", "upgrade finis", "cert renw", "wal replay",
	} {
		code, _, stderr := runHelios(t.Context(), "", strings.Fields(line)...)
		if code != cli.ExitUsage || strings.Contains(stderr, "did you mean") {
			t.Errorf("helios %s: exit code %d, %q; want no suggestion", line, code, stderr)
		}
	}
}

func TestHelpHasTheGroupsOfTheManual(t *testing.T) {
	tier.Quick(t)
	manual, err := os.ReadFile("../../docs/reference/commands.md")
	must.OK(t, err)
	var want, got []string
	_, table, _ := strings.Cut(string(manual), "|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	for _, found := range regexp.MustCompile("(?m)^\\| ([a-z ]+) \\||`([a-z]+)`").FindAllStringSubmatch(table, -1) {
		want = append(want, found[1]+found[2])
	}
	_, help, _ := runHelios(t.Context(), "", "help")
	for _, found := range regexp.MustCompile(`(?m)^([\w ]+):$|^  (\w+) `).FindAllStringSubmatch(help, -1) {
		got = append(got, strings.ToLower(found[1]+found[2]))
	}
	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("helios help lists\n%q, want\n%q", got, want)
	}
}

func TestConfigPrintsNoControlCharacters(t *testing.T) {
	tier.Quick(t)
	const zone = "a\x1b[2J\u202e'b"
	file := filepath.Join(t.TempDir(), "\x1b.conf")
	must.OK(t, os.WriteFile(file, []byte("zone = "+confline.Quote(zone)), 0o600))
	_, out, stderr := runHelios(t.Context(), "", "config", "--config", file)
	_, value, err := confline.Parse(regexp.MustCompile(`(?m)^zone .*`).FindString(out))
	if strings.ContainsAny(out+stderr, "\x1b\u202e") || value != zone {
		t.Errorf("the zone is read back as %q, %v; want %q, without control characters in %q", value, err, zone, out+stderr)
	}
}
