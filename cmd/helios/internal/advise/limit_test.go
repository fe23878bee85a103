package advise

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A longLine has one byte many times. It ends after 100 MB, so that a reader without a limit ends too.
type longLine struct {
	of   byte
	sent int
}

func (l *longLine) Read(p []byte) (int, error) {
	l.sent += len(p)
	if l.sent > 100<<20 {
		return 0, io.EOF
	}
	return copy(p, strings.Repeat(string(l.of), len(p))), nil
}

func TestALineHasALimitInEveryReader(t *testing.T) {
	command := func(args ...string) func(io.Reader) string {
		return func(in io.Reader) string {
			var said strings.Builder
			cli.Run(t.Context(), []cli.Command{Command()}, args, cli.Streams{In: in, Out: io.Discard, Err: &said})
			return said.String()
		}
	}
	script := func(in io.Reader) string {
		if err := newRouteCounts().addSQLFile("x.sql", in); err != nil {
			return err.Error()
		}
		return ""
	}
	for name, tt := range map[string]struct {
		read  func(io.Reader) string
		start string
		of    byte
		want  string
	}{
		"log":        {command("route", "--log"), "", 0, "line 1 has more than 64 MB"},
		"CSV":        {command("route", "--log"), "calls,query\n1,", 'x', "line 2 has more than 64 MB"},
		"JSON":       {command("route", "--log"), "[\n\"", 'x', "line 2 has more than 64 MB"},
		"SQL file":   {script, "SELECT 1;\n", 'x', "line 2 has more than 64 MB"},
		"statements": {command("route"), "", 0, "line 1 has more than 64 MB"},
	} {
		if testing.Short() && name != "log" {
			continue // each reads 64 MB
		}
		if got := tt.read(io.MultiReader(strings.NewReader(tt.start), &longLine{of: tt.of})); !strings.Contains(got, tt.want) {
			t.Errorf("%s: %.200q, want %q", name, got, tt.want)
		}
	}
}

// manyLines returns start, and then line until there are 100 MB.
func manyLines(start, line string) io.Reader {
	block := bytes.Repeat([]byte(line), 1+(1<<20)/len(line))
	parts := []io.Reader{strings.NewReader(start)}
	for range 100 {
		parts = append(parts, bytes.NewReader(block))
	}
	return io.MultiReader(parts...)
}

func TestAStatementOfManyLinesHasALimitInEveryFormat(t *testing.T) {
	const (
		stderr = "2026-03-01 10:00:00.000 UTC [7] LOG:  statement: SELECT '"
		csvlog = `2026-03-01 10:00:00.000 UTC,"app","shop",7,"[local]",65e1.7,1,"idle",,3/1,0,LOG,00000,"statement: SELECT`
		pod    = "2026-03-01T10:00:00.000000000Z stderr "
	)
	x := strings.Repeat("x", 4000)
	for name, tt := range map[string]struct{ start, line, want string }{
		"SQL with an open quote": {"SELECT 1;\nSELECT '\n", x + "\n", "line 2: a quoted text or a comment begins here"},
		"SQL":                    {"SELECT 1;\nSELECT 1\n", "--" + x + "\n", "the statement"},
		"SQL with branches":      {"SELECT '" + strings.Repeat(x, 256) + "'\n" + strings.Repeat("\\if :a\n", 100), "--" + x + "\n;", "the statement"},
		"stderr":                 {stderr + "\n", "\t" + x + "\n", "line 1: "},
		"csvlog":                 {csvlog + "\n", x + "\n", "line 1: "},
		"CSV with an open quote": {"calls,query\n1,SELECT 1\n1,\"SELECT\n", x + "\n", "after line 2: "},
		"lines with prefixes":    {pod + "F " + stderr + "\n", pod + "F \t" + x + "\n", "line 1: "},
		"parts of a line":        {pod + "P " + stderr + "\n", pod + "P " + x + "\n", "line "},
		"psql":                   {" calls | query\n-------+------\n 1 | SELECT +\n", "   | " + x + "+\n", ""},
		"psql with \\x":          {"-[ RECORD 1 ]\ncalls | 1\nquery | SELECT +\n", "      | " + x + "+\n", ""},
		"JSON":                   {"[{\n", `"a": "` + x + "\",\n", ""},
		"Loki":                   {"[\n", `["1772359200000000000", "` + x + "\"],\n", "Loki"},
	} {
		if testing.Short() && !strings.HasSuffix(name, "open quote") {
			continue // each reads 64 MB
		}
		t.Run(name, func(t *testing.T) {
			w := newRouteCounts()
			read := w.addLog
			if strings.HasPrefix(name, "SQL") {
				read = func(in io.Reader) error { return w.addSQLFile("x.sql", in) }
			}
			err := read(manyLines(tt.start, tt.line))
			if err == nil || !strings.Contains(err.Error(), tt.want) || !strings.Contains(err.Error(), "64 MB") {
				t.Errorf("error %.200v, want %q and the limit", err, tt.want)
			}
		})
	}
}

func TestTheLimitOfAStatementIsNoneOfTheFile(t *testing.T) {
	tier.Nightly(t) // it reads 300 MB
	const prefix = "2026-03-01 10:00:00.000 UTC [7] "
	x := strings.Repeat("x", 1<<20)
	for start, line := range map[string]string{
		"\n":                 prefix + "LOG:  statement: SELECT $1\n" + prefix + "DETAIL:  \n\t" + x + "\n",
		"calls,query,note\n": "1,SELECT 1," + x + "\n",
		"[{}]\n":             `{"calls": 1, "query": "SELECT 1", "note": "` + x + "\"}\n",
	} {
		w := newRouteCounts()
		if err := w.addLog(manyLines(start, line)); err != nil || w.statements != 100 {
			t.Errorf("%.40q: %d statements, %v, want 100", line, w.statements, err)
		}
	}
}
