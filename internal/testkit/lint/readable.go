package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"path"
	"slices"
	"strings"
)

// Limits of the rules in this file.
const (
	maxMethods         = 162 // of one type, without those in tests
	maxOperands        = 5   // of one condition
	maxInternalEntries = 14  // directories directly in internal/
)

// TypesAreSmall finds types with more than maxMethods methods. A method that is declared once for
// each operating system counts once.
func TypesAreSmall(t *Tree) []Finding {
	type named struct{ dir, name string }
	methods := map[named]map[string]bool{}
	for _, f := range t.Go() {
		if f.Test() {
			continue
		}
		for _, decl := range f.Syntax.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || fn.Recv == nil {
				continue
			}
			key := named{path.Dir(f.Path), receiverName(fn.Recv.List[0].Type)}
			if methods[key] == nil {
				methods[key] = map[string]bool{}
			}
			methods[key][fn.Name.Name] = true
		}
	}
	var findings []Finding
	for key, names := range methods {
		if len(names) > maxMethods {
			findings = append(findings, Finding{File: key.dir, Text: fmt.Sprintf(
				"type %s has %d methods, more than %d: give a part of it a type of its own, with its own state and lock", key.name, len(names), maxMethods)})
		}
	}
	return sorted(findings)
}

// receiverName returns the name of the type in a receiver such as *List[T].
func receiverName(receiver ast.Expr) string {
	name := ""
	ast.Inspect(receiver, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok && name == "" {
			name = id.Name
		}
		return name == ""
	})
	return name
}

// ConditionsCanBeReadAloud finds expressions that join more than maxOperands operands with && and
// ||, an && inside an || without parentheses, and a field or element that is assigned in the head of an if or a switch. In a
// switch without a tag, the commas of a case count like ||.
func ConditionsCanBeReadAloud(t *Tree) []Finding {
	conditions := map[ast.Stmt]bool{} // the cases of switches without a tag
	return inspect(t, func(_ *File, n ast.Node) string {
		switch n := n.(type) {
		case *ast.BinaryExpr:
			if operands(n) > maxOperands {
				return fmt.Sprintf("a condition has more than %d operands: give its parts names", maxOperands)
			}
			if n.Op == token.LOR && (isAnd(n.X) || isAnd(n.Y)) {
				return "&& inside ||: put parentheses around the &&"
			}
		case *ast.IfStmt:
			return assignsInHead(n.Init)
		case *ast.SwitchStmt:
			for _, clause := range n.Body.List {
				conditions[clause] = n.Tag == nil
			}
			return assignsInHead(n.Init)
		case *ast.CaseClause:
			count := 0
			for _, e := range n.List {
				count += operands(e)
			}
			if conditions[n] && count > maxOperands {
				return fmt.Sprintf("a case has more than %d operands: give its parts names, or make several cases", maxOperands)
			}
		}
		return ""
	})
}

// assignsInHead returns the text of a finding if the first statement of an if or a switch assigns more than variables.
func assignsInHead(init ast.Stmt) string {
	assign, ok := init.(*ast.AssignStmt)
	if ok && slices.ContainsFunc(assign.Lhs, isField) {
		return "a field or element is assigned in the head of an if or a switch, where readers expect only a test: assign it on a line of its own"
	}
	return ""
}

// operands counts the operands that && and || join in e, also inside parentheses and after a !.
func operands(e ast.Expr) int {
	switch e := ast.Unparen(e).(type) {
	case *ast.BinaryExpr:
		if e.Op == token.LAND || e.Op == token.LOR {
			return operands(e.X) + operands(e.Y)
		}
	case *ast.UnaryExpr:
		if e.Op == token.NOT {
			return operands(e.X)
		}
	}
	return 1
}

func isAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}

func isField(e ast.Expr) bool {
	_, isVariable := e.(*ast.Ident)
	return !isVariable
}

// InternalShowsTheParts reports if internal/ has more than maxInternalEntries entries.
func InternalShowsTheParts(t *Tree) []Finding {
	entries := map[string]bool{}
	for _, f := range t.Files {
		if below, ok := strings.CutPrefix(f.Path, "internal/"); ok {
			entry, _, _ := strings.Cut(below, "/")
			entries[entry] = true
		}
	}
	if len(entries) <= maxInternalEntries {
		return nil
	}
	return []Finding{{File: "internal", Text: fmt.Sprintf(
		"%d entries, more than %d: put a package into the folder of the part that uses it, such as internal/driver", len(entries), maxInternalEntries)}}
}
