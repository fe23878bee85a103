package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A test is one top-level test, example or fuzz target.
type test struct {
	*program
	name  string
	alone bool // no other test may run at the same time
}

// listedPackage is the output of go list -json for one package.
type listedPackage struct {
	ImportPath, Dir           string
	TestGoFiles, XTestGoFiles []string
}

// find returns the tests of the current tier that the options select, in the order of the packages.
// It reads the sources, so that a package without such tests need not be compiled.
func find(ctx context.Context, o options) ([]test, error) {
	run, runErr := regexp.Compile(o.run)
	skip, skipErr := regexp.Compile(cmp.Or(o.skip, "^$"))
	if err := errors.Join(runErr, skipErr); err != nil {
		return nil, err
	}
	listed, err := output(exec.CommandContext(ctx, "go", append([]string{"list", "-json=ImportPath,Dir,TestGoFiles,XTestGoFiles"}, o.packages...)...))
	if err != nil {
		return nil, err
	}
	var tests []test
	for packages := json.NewDecoder(strings.NewReader(listed)); packages.More(); {
		var p listedPackage
		if err := packages.Decode(&p); err != nil {
			return nil, err
		}
		found, err := p.testsOfTier()
		if err != nil {
			return nil, err
		}
		for _, t := range found {
			if run.MatchString(t.name) && !skip.MatchString(t.name) {
				tests = append(tests, t)
			}
		}
	}
	return tests, nil
}

// testsOfTier returns the package's tests that the current tier includes.
func (p listedPackage) testsOfTier() (tests []test, _ error) {
	binary := &program{pkg: p.ImportPath, dir: p.Dir}
	for _, file := range slices.Concat(p.TestGoFiles, p.XTestGoFiles) {
		file = filepath.Join(p.Dir, file)
		syntax, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, d := range syntax.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || f.Recv != nil {
				continue
			}
			runs, err := runsInTier(f)
			if err != nil {
				return nil, fmt.Errorf("%s: %s: %w", file, f.Name, err)
			}
			if runs {
				tests = append(tests, test{program: binary, name: f.Name.Name, alone: isAlone(f)})
			}
		}
	}
	return tests, nil
}

// declaration matches the statement with which a test declares its tier.
var declaration = regexp.MustCompile(`^tier\.(\w+)\(t\)$`)

// runsInTier reports whether a function is a test of the current tier. Examples and the seeds of fuzz
// targets are quick.
func runsInTier(f *ast.FuncDecl) (bool, error) {
	switch name := f.Name.Name; {
	case strings.HasPrefix(name, "Example"), strings.HasPrefix(name, "Fuzz"):
		return true, nil
	case !strings.HasPrefix(name, "Test"), name == "TestMain":
		return false, nil
	case isAlone(f):
		return tier.Runs("nightly")
	}
	declared := declaration.FindStringSubmatch(firstCall(f))
	if declared == nil {
		return false, errors.New("the test has no tier: begin it with tier.Quick(t), tier.CI(t) or tier.Nightly(t)")
	}
	return tier.Runs(strings.ToLower(declared[1]))
}

// isAlone reports whether a test needs the whole machine.
func isAlone(f *ast.FuncDecl) bool { return firstCall(f) == "tier.Alone(t)" }

// firstCall returns the text of a function's first statement, or "" if that is no call.
func firstCall(f *ast.FuncDecl) string {
	if len(f.Body.List) == 0 {
		return ""
	}
	if call, ok := f.Body.List[0].(*ast.ExprStmt); ok {
		return types.ExprString(call.X)
	}
	return ""
}
