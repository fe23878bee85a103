package main

import (
	"bytes"
	"context"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// eachCommand calls visit for all commands and subcommands, with the names of their flags.
func eachCommand(all []cli.Command, visit func(c cli.Command, flags []string)) {
	for _, c := range all {
		var names []string
		if c.Parts == nil {
			fs := cli.NewFlagSet(c.Name)
			c.Flags(fs)
			fs.VisitAll(func(f *flag.Flag) { names = append(names, "--"[:min(len(f.Name), 2)]+f.Name) })
		}
		visit(c, names)
		eachCommand(c.Parts, visit)
	}
}

// candidates returns the kind of paths and the words that complete the last of the words.
func candidates(t *testing.T, words ...string) []string {
	t.Helper()
	code, out, stderr := runHelios(t.Context(), "", append([]string{"completion", "--candidates", "--"}, words...)...)
	if code != cli.ExitOK {
		t.Fatalf("candidates for %q: exit code %d: %s", words, code, stderr)
	}
	return strings.Fields(regexp.MustCompile("\t.*").ReplaceAllString(out, ""))
}

func TestEveryCommandAndFlagIsCompleted(t *testing.T) {
	tier.Quick(t)
	eachCommand(commands(), func(c cli.Command, flags []string) {
		words := strings.Fields(c.Name)
		if got := candidates(t, words...); !slices.Contains(got, words[len(words)-1]) {
			t.Errorf("candidates for %q = %q, want the command", c.Name, got)
		}
		if got := candidates(t, append(words, "-")...)[1:]; !slices.Equal(got, flags) {
			t.Errorf("flags of %q = %q, want %q", c.Name, got, flags)
		}
	})
}

func TestCandidatesDependOnThePlace(t *testing.T) {
	tier.Quick(t)
	for line, want := range map[string]string{
		"help wal du":                 "none dump",
		"help version ":               "none",
		"bicycle ":                    "none",
		"wal bicycle --":              "none",
		"maintenance ":                "none on off",
		"maintenance --timeout 1s ":   "none on off",
		"maintenance --json o":        "none on off",
		"maintenance on ":             "none",
		"maintenance --timeout ":      "none",
		"status --token-file ":        "files",
		"status --tls=":               "dirs",
		"server --log_format ":        "none text json",
		"server --log-format=j":       "none --log-format=json",
		"wal dump -- -":               "files",
		"cert show a ":                "dirs",
		"version ":                    "none --json",
		"status --unknown=1 --compan": "none --companion",
	} {
		if got := strings.Join(candidates(t, strings.Split(line, " ")...), " "); got != want {
			t.Errorf("candidates for %q = %q, want %q", line, got, want)
		}
	}
}

func FuzzCandidatesBeginWithTheWord(f *testing.F) {
	f.Add("server --log-format=j")
	f.Add("help wal -h - -- ")
	f.Fuzz(func(t *testing.T, line string) {
		words := strings.Split(line, " ")
		for _, got := range candidates(t, words...)[1:] {
			if last := words[len(words)-1]; !strings.HasPrefix(got, last) {
				t.Errorf("candidate %q for %q does not begin with %q", got, line, last)
			}
		}
	})
}

// These scripts load the completion into a shell. For each argument they type it and a tab, and print
// the resulting line between << and >>. Ctrl-A moves to the start of the line.
const (
	typeInBash = `{ echo 'source <(helios completion bash); show() { echo "<""<$*>>"; }'; printf '%s\t\001show \n' "$@"; } | bash --norc -i 2>&1`
	typeInZsh  = `
echo 'module_path=($DATA/usr/lib/*/zsh/*(/)); fpath=(~ $DATA/usr/share/zsh/functions/**/*(/))' >.zshenv
source .zshenv; zmodload zsh/zpty
echo 'bindkey -e; autoload compinit; compinit -u -D; eval $LOAD; show() { echo "<<$*>>" }; PS1=ready' >.zshrc
if [[ -z $LOAD ]] helios completion zsh >_helios
zpty z zsh -d -i
for line; do
  zpty -r z out '*ready*'; print -r -- $out
  zpty -w z "$line"$'\t\001show '
  zpty -r z out '*<<*>>*'; print -r -- $out
done
zpty -d z`
	typeInFish = `helios completion fish | source
for line in $argv
  echo "<<"(string replace -r '[^ ]*$' '' -- $line)(complete -C $line | string replace -r '\t.*' '' | string join ,)">>"
end`
)

func TestShellsComplete(t *testing.T) {
	tier.CI(t)
	bin := fetched.Programs(t, "get-shells")
	typed := []struct{ line, want string }{
		{"helios switcho", "helios switchover"},
		{"helios wal du", "helios wal dump"},
		{"helios status --companion db:7101 --js", "helios status --companion db:7101 --json"},
		{"helios maintenance --timeout=1s of", "helios maintenance --timeout=1s off"},
		{"helios server --log_format=j", "helios server --log_format=json"},
		{"helios status --token_file secret.", "helios status --token_file secret.txt"},
		{"helios status --token_file=secret.", "helios status --token_file=secret.txt"},
		{"helios status --tls sec", "helios status --tls secure"},
	}
	for name, command := range map[string][]string{
		"bash":         {"bash", "-c", typeInBash, "bash"},
		"zsh, sourced": {"LOAD=source <(helios completion zsh)", "zsh", "-f", "-c", typeInZsh, "zsh"},
		"zsh, fpath":   {"zsh", "-f", "-c", typeInZsh, "zsh"},
		"fish":         {"fish", "--no-config", "-c", typeInFish},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(dir, fstest.MapFS{"secret.txt": {}, "secure/ca.crt": {}}); err != nil {
				t.Fatal(err)
			}
			var want []string
			for _, tt := range typed {
				command, want = append(command, tt.line), append(want, "<<"+tt.want+">>")
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			cmd := exec.CommandContext(ctx, "env", command...)
			// TestMain has put this program on the PATH, as helios.
			cmd.Dir, cmd.Env = dir, []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + dir, "TERM=vt100", "DATA=" + bin + "/../bookworm"}
			out, err := cmd.CombinedOutput()
			got := regexp.MustCompile("<<.*>>").FindAllString(strings.ReplaceAll(string(out), "/>>", ">>"), -1)
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("completed lines = %q, %v, want %q; output %q", got, err, want, out)
			}
		})
	}
}

func TestManPagesDescribeEveryCommand(t *testing.T) {
	tier.CI(t)
	bin, dirs := fetched.Programs(t, "get-shells"), []string{t.TempDir(), filepath.Join(t.TempDir(), "new", "man1")}
	for _, dir := range dirs {
		if code, _, stderr := runHelios(t.Context(), "", "man", "--dir", dir); code != cli.ExitOK {
			t.Fatalf("helios man: exit code %d: %s", code, stderr)
		}
	}
	data, err := filepath.Glob(bin + "/../bookworm/usr/share/groff/1.*")
	if err != nil || len(data) != 1 {
		t.Fatalf("directories of groff = %q, %v, want one", data, err)
	}
	eachCommand([]cli.Command{{Parts: commands()}}, func(c cli.Command, want []string) {
		name := strings.Join(strings.Fields("helios "+c.Name), "-") + ".1"
		page, err := os.ReadFile(filepath.Join(dirs[0], name))
		again, errAgain := os.ReadFile(filepath.Join(dirs[1], name))
		if err != nil || errAgain != nil || !bytes.Equal(page, again) {
			t.Fatalf("%s is missing, or differs between two runs: %v, %v", name, err, errAgain)
		}
		for _, part := range c.Parts {
			want = append(want, "helios-"+strings.ReplaceAll(part.Name, " ", "-"))
		}
		for _, word := range want {
			if !bytes.Contains(page, []byte(strings.ReplaceAll(word, "-", `\-`))) {
				t.Errorf("%s lacks %s", name, word)
			}
		}
		troff := exec.CommandContext(t.Context(), bin+"/troff", "-M", data[0]+"/tmac", "-M", bin+"/../bookworm/etc/groff", "-F", data[0]+"/font", "-Tutf8", "-ww", "-z", "-man")
		troff.Stdin = bytes.NewReader(page)
		if warnings, err := troff.CombinedOutput(); err != nil || len(warnings) > 0 {
			t.Errorf("troff on %s: %v: %s", name, err, warnings)
		}
	})
}
