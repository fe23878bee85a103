package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/bench/walbench"
	"github.com/heliosdb/helios/internal/companion/guard"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/zstd"
)

// TestMain lets this test binary act as helios for the scripts, as a part of a benchmark,
// and as a companion of a demo.
func TestMain(m *testing.M) {
	if code, is := guard.Child(); is {
		os.Exit(code)
	}
	if len(os.Args) > 1 && os.Args[1] == "server" {
		main()
	}
	if code, is := walbench.Child(zstd.Codec{}); is {
		os.Exit(code)
	}
	testscript.Main(m, map[string]func(){"helios": main})
}

func TestScripts(t *testing.T) {
	tier.CI(t)
	testscript.Run(t, testscript.Params{Dir: "testdata", RequireExplicitExec: true, RequireUniqueNames: true, Setup: func(e *testscript.Env) error {
		e.Setenv("CLOSING", closingServer(t))
		e.Setenv("CLOSING2", closingServer(t))
		if program := companions.Program(); program != "" {
			e.Setenv("PATH", e.WorkDir+":"+e.Getenv("PATH"))
			return os.Symlink(program, filepath.Join(e.WorkDir, "helios"))
		}
		return nil
	}})
}

// closingServer returns the address of a server that answers every request by closing the connection.
// The client always gets EOF. A close before the request is read would sometimes be a reset.
func closingServer(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			serving.Go(func() {
				defer conn.Close()
				defer context.AfterFunc(t.Context(), func() { conn.Close() })()
				conn.Read(make([]byte, 1))
				conn.(*net.TCPConn).CloseWrite()
				io.Copy(io.Discard, conn)
			})
		}
	})
	t.Cleanup(func() {
		l.Close()
		serving.Wait()
	})
	return l.Addr().String()
}

// runHelios runs one command line in this process, or in the program that [companions.Program] names.
func runHelios(ctx context.Context, in string, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	if program := companions.Program(); program != "" {
		cmd := exec.CommandContext(ctx, program, args...)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(in), &out, &errs
		if err := cmd.Run(); cmd.ProcessState == nil {
			return cli.ExitFailed, "", err.Error()
		}
		return cmd.ProcessState.ExitCode(), out.String(), errs.String()
	}
	code = cli.Run(ctx, commands(), args, cli.Streams{In: strings.NewReader(in), Out: &out, Err: &errs})
	return code, out.String(), errs.String()
}

func TestExitCodes(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		args []string
		want int
	}{
		"all is well":             {[]string{"route", "SELECT 1"}, cli.ExitOK},
		"help is no error":        {[]string{"ping", "-h"}, cli.ExitOK},
		"no command":              {nil, cli.ExitUsage},
		"unknown command":         {[]string{"raute"}, cli.ExitUsage},
		"unknown flag":            {[]string{"route", "--color"}, cli.ExitUsage},
		"invalid DSN":             {[]string{"ping", "helios://db:port/"}, cli.ExitUsage},
		"cluster does not answer": {[]string{"ping", "helios://" + closingServer(t) + "/?sslmode=disable"}, cli.ExitFailed},
	} {
		t.Run(name, func(t *testing.T) {
			if got, _, stderr := runHelios(t.Context(), "", tt.args...); got != tt.want {
				t.Errorf("run(%q) = %d, want %d; stderr %q", tt.args, got, tt.want, stderr)
			}
		})
	}
}
