package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestRouteAnswersEachLineAtOnce(t *testing.T) {
	tier.Quick(t)
	in, typist := io.Pipe()
	terminal, out := io.Pipe()
	ended := make(chan int, 1)
	go func() {
		ended <- cli.Run(t.Context(), commands(), []string{"route"}, cli.Streams{In: in, Out: out, Err: io.Discard})
	}()
	answer := make([]byte, 256)
	for _, line := range []string{"SELECT 1\n", "DELETE FROM t\n"} {
		if _, err := io.WriteString(typist, line); err != nil {
			t.Fatal(err)
		}
		n, err := terminal.Read(answer)
		if got := string(answer[:n]); err != nil || !strings.HasSuffix(got, line) {
			t.Fatalf("after %q: %q, %v", line, got, err)
		}
	}
	typist.Close()
	if code := <-ended; code != cli.ExitOK {
		t.Errorf("run = %d, want %d", code, cli.ExitOK)
	}
}

func TestRouteStreamsItsInput(t *testing.T) {
	tier.CI(t)
	const lines = 20_000
	line := "SELECT '" + strings.Repeat("x", 1000) + "'\n"
	counted := &lineCounter{}
	in := io.LimitReader(&repeated{text: line}, int64(lines*len(line)))
	if code := cli.Run(t.Context(), commands(), []string{"route"}, cli.Streams{In: in, Out: counted, Err: io.Discard}); code != cli.ExitOK {
		t.Errorf("run = %d, want %d", code, cli.ExitOK)
	}
	if counted.lines != lines {
		t.Errorf("%d lines, want %d", counted.lines, lines)
	}
}

// repeated returns the same text again and again.
type repeated struct {
	text string
	at   int
}

func (r *repeated) Read(p []byte) (int, error) {
	n := copy(p, r.text[r.at:])
	r.at = (r.at + n) % len(r.text)
	return n, nil
}

// lineCounter counts the lines written to it.
type lineCounter struct{ lines int }

func (c *lineCounter) Write(p []byte) (int, error) {
	c.lines += bytes.Count(p, []byte("\n"))
	return len(p), nil
}

func TestRouteReportsAnInputError(t *testing.T) {
	tier.Quick(t)
	for args, text := range map[string]string{"route": "SELECT 1\n", "route --log": "[1] LOG:  statement: SELECT 1\n"} {
		in := io.MultiReader(strings.NewReader(text), iotest.ErrReader(errors.New("disk on fire")))
		var errs bytes.Buffer
		code := cli.Run(t.Context(), commands(), strings.Fields(args), cli.Streams{In: in, Out: io.Discard, Err: &errs})
		if want := "helios: route: standard input: disk on fire\n"; code != cli.ExitFailed || errs.String() != want {
			t.Errorf("%s = %d, %q, want %d, %q", args, code, errs.String(), cli.ExitFailed, want)
		}
	}
}

// FuzzRoute checks that no text makes helios route fail, and that each results in one
// line or one object.
func FuzzRoute(f *testing.F) {
	for _, sql := range []string{"SELECT 1", "/* helios:replica */ SET a = 1", ") ( ' $x$ /* E'", "\xff\x00;;", "SELECT f(), g()"} {
		f.Add(sql)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		for _, args := range [][]string{{"route"}, {"route", "--json"}} {
			code, out, stderr := runHelios(t.Context(), sql, append(args, "-0")...)
			if code != cli.ExitOK || stderr != "" {
				t.Fatalf("run(%q) with %q = %d, %s", args, sql, code, stderr)
			}
			for line := range strings.Lines(out) {
				if !utf8.ValidString(line) || (len(args) > 1 && !json.Valid([]byte(line))) {
					t.Fatalf("run(%q) with %q wrote %q", args, sql, line)
				}
			}
		}
	})
}

func TestASessionThatEndsLeavesNoTransactionToTheNext(t *testing.T) {
	tier.Quick(t)
	const log = "[1] LOG:  statement: BEGIN\n[1] LOG:  statement: SELECT 1\n[1] LOG:  disconnection: session time: 0:00:01\n[1] LOG:  statement: SELECT 2\n"
	_, out, _ := runHelios(t.Context(), log, "route", "--log", "-")
	if want := "Replicas can answer 1 of 2 statements"; !strings.HasPrefix(out, want) {
		t.Errorf("%s\nwant %s", out, want)
	}
}

func TestLogsMayBeCompressed(t *testing.T) {
	tier.Quick(t)
	var log bytes.Buffer
	z := gzip.NewWriter(&log)
	if _, err := io.WriteString(z, "[1] LOG:  statement: SELECT 1\n"); err != nil {
		t.Fatal(err)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	if code, out, stderr := runHelios(t.Context(), log.String(), "route", "--log"); code != cli.ExitOK || !strings.Contains(out, "1 of 1 ") {
		t.Errorf("route --log = %d, %q, %s", code, stderr, out)
	}
	if code, _, stderr := runHelios(t.Context(), log.String()[:log.Len()-4], "route", "--log"); code != cli.ExitFailed || !strings.Contains(stderr, "standard input: unexpected EOF") {
		t.Errorf("route --log of a truncated file = %d, %q", code, stderr)
	}
}
