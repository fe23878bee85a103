package advise

import (
	"io"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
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
