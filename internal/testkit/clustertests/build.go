package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"

	"golang.org/x/sync/errgroup"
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

// A test is one top-level test.
type test struct {
	program
	name string
}

// build compiles the tests of the packages into dir.
func build(ctx context.Context, dir string, o options) ([]program, error) {
	args := append([]string{"list", "-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}"}, o.packages...)
	listed, err := output(exec.CommandContext(ctx, "go", args...))
	if err != nil {
		return nil, err
	}
	var programs []program
	var compilers errgroup.Group
	compilers.SetLimit(runtime.NumCPU())
	for line := range strings.Lines(listed) {
		pkg, source, ok := strings.Cut(strings.TrimSpace(line), " ")
		if !ok {
			continue
		}
		p := program{pkg: pkg, dir: source, path: filepath.Join(dir, fmt.Sprintf("%d.test", len(programs)))}
		flags := []string{}
		if o.race {
			flags = append(flags, "-race")
			if readsPlain(source) {
				p.plain = p.path + ".plain"
				compilers.Go(func() error { return compile(ctx, pkg, p.plain) })
			}
		}
		compilers.Go(func() error { return compile(ctx, pkg, p.path, flags...) })
		programs = append(programs, p)
	}
	return programs, compilers.Wait()
}

// compile compiles the tests of pkg to path. It saves the time for go vet and debug information.
func compile(ctx context.Context, pkg, path string, flags ...string) error {
	_, err := output(exec.CommandContext(ctx, "go", append(append([]string{"test", "-c", "-vet=off", "-ldflags=-s -w", "-o", path}, flags...), pkg)...))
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

// list returns the tests to run, in the order of the packages.
func list(ctx context.Context, programs []program, o options) ([]test, error) {
	skip, err := regexp.Compile(cmp.Or(o.skip, "^$"))
	if err != nil {
		return nil, err
	}
	var tests []test
	for _, p := range programs {
		cmd := exec.CommandContext(ctx, p.path, "-test.list="+cmp.Or(o.run, "."))
		cmd.Dir = p.dir
		names, err := output(cmd)
		if err != nil {
			return nil, err
		}
		for name := range strings.Lines(names) {
			if name = strings.TrimSpace(name); strings.HasPrefix(name, "Test") && !skip.MatchString(name) {
				tests = append(tests, test{p, name})
			}
		}
	}
	return tests, nil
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
