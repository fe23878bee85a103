package released

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// module is the common beginning of the import paths of all helios modules.
const module = "github.com/heliosdb/helios"

// A Package is a helios package with type information, without its tests.
type Package struct {
	Types *types.Package
	Info  *types.Info
}

// listed is the output of go list for one package.
type listed struct {
	ImportPath string
	Name       string
	Dir        string
	Export     string // file with its export data
	GoFiles    []string
	Imports    []string
}

// Load returns the packages that users can import, and the commands. It also returns the helios
// packages that they depend on. It covers every module of the workspace.
func Load(ctx context.Context) ([]Package, error) {
	all, err := list(ctx)
	if err != nil {
		return nil, err
	}
	set := token.NewFileSet()
	imports := importer.ForCompiler(set, "gc", func(path string) (io.ReadCloser, error) { return os.Open(all[path].Export) })
	var packages []Package
	for _, path := range shipped(all) {
		files, err := parse(set, all[path])
		if err != nil {
			return nil, err
		}
		p, err := check(set, path, files, imports)
		if err != nil {
			return nil, err
		}
		packages = append(packages, p)
	}
	return packages, nil
}

// list compiles all helios packages. It returns these packages and all their dependencies, by
// import path.
func list(ctx context.Context) (map[string]listed, error) {
	cmd := exec.CommandContext(ctx, "go", "list", "-export", "-deps", "-json=ImportPath,Name,Dir,Export,GoFiles,Imports", "work")
	// Load the packages for Linux on every system, since some Go names exist only on Linux. Remove
	// GOWORK=off, which would leave out the other modules.
	cmd.Env = append(os.Environ(), "GOOS=linux", "GOWORK=")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	all := map[string]listed{}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listed
		switch err := dec.Decode(&p); {
		case errors.Is(err, io.EOF):
			return all, nil
		case err != nil:
			return nil, fmt.Errorf("go list: %w", err)
		}
		all[p.ImportPath] = p
	}
}

// shipped returns the helios packages that are compiled into programs of users or into the
// commands. Packages for tests are not among them.
func shipped(all map[string]listed) []string {
	found := map[string]bool{}
	var ship func(path string)
	ship = func(path string) {
		if found[path] || !isOurs(path) {
			return
		}
		found[path] = true
		for _, imported := range all[path].Imports {
			ship(imported)
		}
	}
	for path, p := range all {
		name := short(path)
		if (p.Name == "main" && strings.HasPrefix(name, "cmd/")) || (p.Name != "main" && !isInternal(name)) {
			ship(path)
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// parse parses the sources of a package.
func parse(set *token.FileSet, p listed) ([]*ast.File, error) {
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(set, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}

// check returns the type information of a package.
func check(set *token.FileSet, path string, files []*ast.File, imports types.Importer) (Package, error) {
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
	config := types.Config{Importer: imports}
	checked, err := config.Check(path, set, files, info)
	return Package{Types: checked, Info: info}, err
}

func isOurs(path string) bool { return path == module || strings.HasPrefix(path, module+"/") }

// short returns an import path in the form that the lists in api use. A helios package is named by
// its path in the module, and the root package is helios.
func short(path string) string {
	switch {
	case path == module:
		return "helios"
	case isOurs(path):
		return strings.TrimPrefix(path, module+"/")
	}
	return path
}

// isInternal reports whether only helios packages can import the package with this short name.
func isInternal(name string) bool { return strings.Contains("/"+name+"/", "/internal/") }
