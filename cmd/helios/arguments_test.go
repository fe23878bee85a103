package main

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
)

// scriptedCompanion starts a companion for all commands of the test. It refuses the orders and dry
// runs for which answer returns a reason.
func scriptedCompanion[Body any](t *testing.T, answer func(Body) (reason string)) {
	t.Helper()
	companion := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		var body Body
		if json.NewDecoder(r.Body).Decode(&body) == nil {
			if reason := answer(body); reason != "" {
				w.WriteHeader(http.StatusConflict)
				json.NewEncoder(w).Encode(api.Error{Code: api.CodeRefused, Message: reason})
				return
			}
		}
		w.Write([]byte("{}"))
	}))
	t.Cleanup(companion.Close)
	t.Setenv("HELIOS_COMPANION", companion.Listener.Addr().String())
	t.Setenv("HELIOS_TLS", "")
	t.Setenv("HELIOS_TOKEN_FILE", "")
}

func TestParametersSetReadsLinesAsPostgresDoes(t *testing.T) {
	tier.Quick(t)
	orders := make(chan map[string]string, 1)
	scriptedCompanion(t, func(p api.ParametersPatch) string { orders <- p.Set; return "" })
	for input, want := range map[string]map[string]string{
		"# as in postgresql.conf\nsearch_path = '\"$user\", public'\narchive_command = 'cp %p /backup/%f'   # for now\nlog_line_prefix = '%m [%p] '\n": {
			"search_path": `"$user", public`, "archive_command": "cp %p /backup/%f", "log_line_prefix": "%m [%p] ",
		},
		"\ufeffwork_mem = '32MB'\r\nrandom_page_cost = 1.1\t# it's fast\r\n": {"work_mem": "32MB", "random_page_cost": "1.1"},
		"jit = 'off'\nwork_mem = '1MB'\nJIT = 'on'\nwork_mem = '2MB'\n":      {"jit": "on", "work_mem": "2MB"},
		"a.b='it''s #1' # c\nWork_Mem 4MB\na.c 'x=y'\na.d = ''":              {"a.b": "it's #1", "work_mem": "4MB", "a.c": "x=y", "a.d": ""},
		"search_path=\"$user\", public\na.b=test -f '%f' \\n\na.c=":          {"search_path": `"$user", public`, "a.b": `test -f '%f' \n`, "a.c": ""},
	} {
		if code, _, stderr := runHelios(t.Context(), input, "parameters", "set", "-"); code != cli.ExitOK {
			t.Errorf("%q: exit code %d, %s", input, code, stderr)
		} else if got := <-orders; !maps.Equal(got, want) {
			t.Errorf("%q sets %q, want %q", input, got, want)
		}
	}
	for _, line := range []string{
		"a.b=geheim # c", "a.b=geheim#c", "a.b = x geheim", "a.b = 'geheim", "a.b='x' geheim", `a.b = "geheim"`, "a.b=‘geheim’", "a.b = geheim;", "a.b =", "geheim",
	} {
		code, _, stderr := runHelios(t.Context(), "# c\njit = off\n\n"+line, "parameters", "set", "-")
		if code != cli.ExitUsage || !strings.Contains(stderr, "line 4") || strings.Contains(stderr, "geheim") {
			t.Errorf("%q: exit code %d, %q; want a refusal that names line 4, and no value", line, code, stderr)
		}
		if len(orders) > 0 {
			t.Errorf("%q sets %q", line, <-orders)
		}
	}
	if code, _, stderr := runHelios(t.Context(), "", "parameters", "set", "jit=on", "JIT=off"); code != cli.ExitUsage || !strings.Contains(stderr, "named twice") {
		t.Errorf("a parameter in two arguments: exit code %d, %q, want a refusal", code, stderr)
	}
	if code, _, stderr := runHelios(t.Context(), "", "parameters", "set", "a.b='x' # y", "a.c = 'x y'"); code != cli.ExitOK {
		t.Errorf("arguments: exit code %d, %s", code, stderr)
	} else if got, want := <-orders, map[string]string{"a.b": "'x' # y", "a.c": "x y"}; !maps.Equal(got, want) {
		t.Errorf("arguments set %q, want %q", got, want)
	}
}

func TestParametersSetWarnsOfARepeatedLine(t *testing.T) {
	tier.Quick(t)
	scriptedCompanion(t, func(api.ParametersPatch) string { return "" })
	code, _, stderr := runHelios(t.Context(), "a.b = geheim\njit = on\nA.B = geheimer\n", "parameters", "set", "-")
	if code != cli.ExitOK || !strings.Contains(stderr, "named twice, in line 1 and line 3") || strings.Contains(stderr, "geheim") {
		t.Errorf("exit code %d, %q; want a warning that names both lines, and no value", code, stderr)
	}
}

func TestHBAAddNamesTheRefusedLine(t *testing.T) {
	tier.Quick(t)
	const good, bad = "host a b all md5\n", "host a b all mdd5"
	scriptedCompanion(t, func(p api.HBAPatch) string {
		switch {
		case p.First:
			return "allow_hba is off"
		case slices.Contains(p.Add, bad):
			return "invalid method"
		}
		return ""
	})
	for _, tt := range []struct{ flag, input, want string }{
		{"--json", "# c\n\n" + good + good + bad + "\n" + good + bad, "hba add: line 5: "},
		{"--dry-run", bad + "\n" + good, "hba add: line 1: "},
		{"--json", "\n" + bad, "hba add: line 2: "},
		{"--first", good + good, "hba add: allow_hba is off"},
	} {
		if code, _, stderr := runHelios(t.Context(), tt.input, "hba", "add", tt.flag, "-"); code != cli.ExitRefused || !strings.Contains(stderr, tt.want) {
			t.Errorf("%q: exit code %d, %q, want a refusal with %q", tt.input, code, stderr, tt.want)
		}
	}
}

func TestHBAAddActivatesNoRuleInAContinuedComment(t *testing.T) {
	tier.Quick(t)
	scriptedCompanion(t, func(api.HBAPatch) string { return "the rule was sent" })
	code, _, stderr := runHelios(t.Context(), "# no longer: \\\nhost a b all md5\n", "hba", "add", "-")
	if code != cli.ExitUsage || !strings.Contains(stderr, "line 2 continues") {
		t.Errorf("exit code %d, %q, want a refusal of line 2", code, stderr)
	}
}
