package hook

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// script returns the path of a shell script.
func script(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "my hook")
	must.OK(t, os.WriteFile(path, []byte("#!/bin/sh\n"+text+"\n"), 0o700))
	return path
}

func TestErrorsHaveTheEndOfTheOutput(t *testing.T) {
	facts := Facts{Node: "n1", Role: Replica, Primary: "n2", PrimaryPostgres: "[::1%$(id) *]:5432", Epoch: 3}
	for text, want := range map[string]string{
		`printf '<%s>' "$@"; exit 3`:                    "exit status 3: <replica><::1%$(id) *><5432>",
		`cat >&2; exit 1`:                               `exit status 1: {"node":"n1","role":"replica","primary":"n2","primary_postgres":"[::1%$(id) *]:5432","epoch":3}`,
		`head -c 9000000 /dev/zero | tr '\0' x; exit 1`: "exit status 1: " + strings.Repeat("x", tailSize),
	} {
		if err := execute(t.Context(), script(t, text), facts); err == nil || err.Error() != want {
			t.Errorf("execute(%q) = %v, want %s", text, err, want)
		}
	}
	if err := execute(t.Context(), filepath.Join(t.TempDir(), "missing"), facts); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("execute of a missing program = %v, want %v", err, os.ErrNotExist)
	}
}

func TestChildrenEndWithTheCall(t *testing.T) {
	for name, tt := range map[string]struct {
		last string
		want error
	}{"the call is ended": {"wait", errDeposed}, "the program ends": {"exit 0", nil}} {
		t.Run(name, func(t *testing.T) {
			program := script(t, `exec 3>"$0.pipe"; sleep 900 & echo >&3; `+tt.last)
			must.OK(t, syscall.Mkfifo(program+".pipe", 0o600))
			ctx, end := context.WithCancelCause(t.Context())
			defer end(nil)
			result := make(chan error, 1)
			go func() { result <- execute(ctx, program, Facts{Role: Primary}) }()
			pipe, err := os.Open(program + ".pipe")
			must.OK(t, err)
			defer pipe.Close()
			if _, err := pipe.Read(make([]byte, 1)); err != nil { // the child runs
				t.Fatal(err)
			}
			if tt.want != nil {
				end(tt.want)
			}
			if err := <-result; !errors.Is(err, tt.want) {
				t.Errorf("execute = %v, want %v", err, tt.want)
			}
			if _, err := io.ReadAll(pipe); err != nil { // returns when the child has ended
				t.Error(err)
			}
		})
	}
}

// Problems are published without credentials.
func TestAProblemLacksTheOutput(t *testing.T) {
	r := New(script(t, "echo key-4711; exit 3"), time.Minute, slog.New(slog.DiscardHandler))
	r.call(t.Context(), Facts{Role: Replica})
	if got := r.Problems(); len(got) != 1 || strings.Contains(got[0].What, "4711") || !strings.Contains(got[0].What, "exit status 3") {
		t.Errorf("Problems = %v, want the exit status and no output", got)
	}
}
