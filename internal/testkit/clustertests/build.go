package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

// plainVar is the environment variable with the path of a second test binary, built without the
// race detector. Tests start companions and relays from it, because the detector triples their
// processor time. The unit tests already run the same code with the detector.
const plainVar = "HELIOS_TEST_PLAIN"

// A program is the compiled test binary of one package.
type program struct {
	pkg   string // import path
	dir   string // directory of the sources, where the tests run
	path  string
	plain string // value of plainVar; "" if the tests do not read it
}

// build compiles the programs of the tests into dir, and sets their paths.
func build(ctx context.Context, dir string, tests []test, race bool) error {
	var packages, plain []string
	for _, t := range tests {
		if t.path != "" {
			continue
		}
		file := path.Base(t.pkg) + ".test" // go test refuses packages whose files would have the same name
		t.path = filepath.Join(dir, file)
		packages = append(packages, t.pkg)
		if race && readsPlain(t.dir) {
			t.plain = filepath.Join(dir, "plain", file)
			plain = append(plain, t.pkg)
		}
	}
	if err := compile(ctx, dir, race, packages); err != nil {
		return err
	}
	return compile(ctx, filepath.Join(dir, "plain"), false, plain)
}

// compile compiles the tests of packages into dir. It uses one go command, because commands that run
// at the same time each compile the common dependencies. It saves the time for go vet and debug
// information.
func compile(ctx context.Context, dir string, race bool, packages []string) error {
	if len(packages) == 0 {
		return nil
	}
	args := []string{"test", "-c", "-vet=off", "-ldflags=-s -w", fmt.Sprint("-race=", race), "-o", dir + "/"}
	_, err := output(exec.CommandContext(ctx, "go", append(args, packages...)...))
	return err
}

// readsPlain reports whether the tests in dir read plainVar.
func readsPlain(dir string) bool {
	files, _ := filepath.Glob(filepath.Join(dir, "*_test.go")) // the pattern is well-formed
	for _, file := range files {
		if text, err := os.ReadFile(file); err == nil && bytes.Contains(text, []byte(`"`+plainVar+`"`)) {
			return true
		}
	}
	return false
}

// output runs a command and returns its standard output. An error contains what the command
// printed.
func output(cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", errors.Join(fmt.Errorf("%s: %w", strings.Join(cmd.Args, " "), err), errors.New(strings.TrimSpace(string(out)+stderr.String())))
	}
	return string(out), nil
}
