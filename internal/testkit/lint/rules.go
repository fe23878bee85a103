package lint

import (
	"go/ast"
	"path"
)

// A Rule is a check of the whole source tree.
type Rule struct {
	Name  string
	Check func(*Tree) []Finding
}

// Rules returns the rules for sources. Those for imports are in [Edges].
func Rules() []Rule {
	return []Rule{
		{"goroutines have an owner", GoroutinesHaveAnOwner},
		{"tests do not sleep", TestsDoNotSleep},
		{"packages say what they are for", PackagesSayWhatTheyAreFor},
		{"the manual explains warnings", TheManualExplainsWarnings},
		{"types are small", TypesAreSmall},
		{"conditions can be read aloud", ConditionsCanBeReadAloud},
		{"internal shows the parts", InternalShowsTheParts},
		{"only datadir deletes", OnlyDatadirDeletes},
		{"removed words stay out", RemovedWordsStayOut},
	}
}

// GoroutinesHaveAnOwner finds go statements outside tests.
func GoroutinesHaveAnOwner(t *Tree) []Finding {
	return inspect(t, func(f *File, n ast.Node) string {
		if _, ok := n.(*ast.GoStmt); ok && !f.Test() {
			return "bare go statement: use sync.WaitGroup.Go or errgroup.Group.Go, so that the function that starts a goroutine also waits for it"
		}
		return ""
	})
}

// TestsDoNotSleep finds time.Sleep in test files that do not use testing/synctest.
func TestsDoNotSleep(t *Tree) []Finding {
	return inspect(t, func(f *File, n ast.Node) string {
		call, ok := n.(*ast.CallExpr)
		if ok && f.Test() && callee(call) == "time.Sleep" && !f.Imports("testing/synctest") {
			return "time.Sleep in a test: wait for the condition itself, or run in a synctest bubble, where a sleep is exact and takes no time; a real sleep is too short on a busy machine and too long on others"
		}
		return ""
	})
}

// PackagesSayWhatTheyAreFor finds directories without a package comment. The comment must be in
// doc.go. A command may have it in main.go, and a directory with only tests may have it in any
// file.
func PackagesSayWhatTheyAreFor(t *Tree) []Finding {
	type comments struct{ hasCode, inPlace, inTests bool }
	found := map[string]*comments{}
	for _, f := range t.Go() {
		dir, base := path.Split(f.Path)
		if found[dir] == nil {
			found[dir] = &comments{}
		}
		r, documented := found[dir], f.Syntax.Doc != nil
		switch {
		case f.Test():
			r.inTests = r.inTests || documented
		case base == "doc.go", base == "main.go" && f.Syntax.Name.Name == "main":
			r.inPlace = r.inPlace || documented
		}
		r.hasCode = r.hasCode || !f.Test()
	}
	var findings []Finding
	for dir, r := range found {
		if !r.inPlace && (r.hasCode || !r.inTests) {
			findings = append(findings, Finding{File: path.Join(dir, "doc.go"), Text: "no package comment: describe what the package is for, what its invariants are, and which packages may use it"})
		}
	}
	return sorted(findings)
}

// inspect calls the function judge for every node of every Go file. Each text that judge returns
// becomes a finding, unless the text is empty.
func inspect(t *Tree, judge func(*File, ast.Node) string) []Finding {
	var findings []Finding
	for _, f := range t.Go() {
		ast.Inspect(f.Syntax, func(n ast.Node) bool {
			if n == nil {
				return false
			}
			if text := judge(f, n); text != "" {
				findings = append(findings, f.find(n, text))
			}
			return true
		})
	}
	return sorted(findings)
}

// callee returns the called function as written, such as "time.Sleep". It returns "" unless the
// call has the form x.f().
func callee(call *ast.CallExpr) string {
	sel, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return ""
	}
	x, ok := sel.X.(*ast.Ident)
	if !ok {
		return ""
	}
	return x.Name + "." + sel.Sel.Name
}
