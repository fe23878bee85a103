package lint

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A Finding is one violation of a rule.
type Finding struct {
	File string // path relative to the tree's root, with slashes
	Line int    // 0 for the whole file or package
	Text string // the violation, what to do instead, and why
}

// String formats the finding like a compiler error.
func (f Finding) String() string {
	if f.Line == 0 {
		return fmt.Sprintf("%s: %s", f.File, f.Text)
	}
	return fmt.Sprintf("%s:%d: %s", f.File, f.Line, f.Text)
}

// A File is a file of the tree. Go files are parsed.
type File struct {
	Path   string // path relative to the root, with slashes
	Data   []byte
	Syntax *ast.File // nil for files other than .go
	Set    *token.FileSet
}

// Test reports whether the file is compiled only for tests.
func (f *File) Test() bool { return strings.HasSuffix(f.Path, "_test.go") }

// In reports whether the file is below one of the directories.
func (f *File) In(dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(f.Path, dir+"/") })
}

// Imports reports whether the file imports the package at importPath.
func (f *File) Imports(importPath string) bool {
	return f.Syntax != nil && slices.ContainsFunc(f.Syntax.Imports, func(i *ast.ImportSpec) bool {
		return strings.Trim(i.Path.Value, `"`) == importPath
	})
}

// line returns the line where node begins.
func (f *File) line(node ast.Node) int { return f.Set.Position(node.Pos()).Line }

// find returns a finding at node.
func (f *File) find(node ast.Node, text string) Finding {
	return Finding{File: f.Path, Line: f.line(node), Text: text}
}

// A Tree contains all source and text files on disk, including uncommitted files.
type Tree struct {
	Files []*File
}

// notSource are directories with generated files, or with fixtures that break rules on purpose.
var notSource = map[string]bool{
	".git": true, ".tools": true, "bin": true, "node_modules": true, "testdata": true, "tmp": true,
}

// Load reads the tree below root. It returns an error for a Go file that does not parse.
func Load(root string) (*Tree, error) {
	tree := &Tree{}
	set := token.NewFileSet()
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && notSource[path.Base(name)]:
			return fs.SkipDir
		case !d.Type().IsRegular():
			return nil
		}
		file, err := load(set, root, name)
		if err != nil {
			return err
		}
		tree.Files = append(tree.Files, file)
		return nil
	})
	return tree, err
}

// load reads one file, and parses it if it is a Go file.
func load(set *token.FileSet, root, name string) (*File, error) {
	full := filepath.Join(root, filepath.FromSlash(name))
	data, err := os.ReadFile(full)
	if err != nil {
		return nil, err
	}
	file := &File{Path: name, Data: data, Set: set}
	if path.Ext(name) == ".go" {
		file.Syntax, err = parser.ParseFile(set, full, data, parser.ParseComments|parser.SkipObjectResolution)
	}
	return file, err
}

// Go returns the parsed Go files that are not generated.
func (t *Tree) Go() []*File {
	var files []*File
	for _, f := range t.Files {
		if f.Syntax != nil && !ast.IsGenerated(f.Syntax) {
			files = append(files, f)
		}
	}
	return files
}

// sorted sorts findings by place and removes duplicates.
func sorted(findings []Finding) []Finding {
	slices.SortFunc(findings, func(a, b Finding) int {
		return cmp.Or(strings.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), strings.Compare(a.Text, b.Text))
	})
	return slices.Compact(findings)
}
