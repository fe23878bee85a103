package lint

import (
	"bytes"
	"go/ast"
	"go/token"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// MessagesPage is the page that explains log messages to operators.
const MessagesPage = "docs/reference/messages.md"

// TheManualExplainsWarnings compares the messages that the product logs at WARN and ERROR with the
// messages in [MessagesPage]. That page has one table row for each message. The row begins with the
// message.
func TheManualExplainsWarnings(t *Tree) []Finding {
	listed := t.listedMessages()
	logged := map[string]bool{}
	var findings []Finding
	for _, f := range t.Go() {
		if f.Test() || f.In("internal/testkit", "internal/lab", "internal/bench", "integration_test") {
			continue
		}
		for _, decl := range f.Syntax.Decls {
			for call, message := range warnings(decl) {
				logged[message] = true
				if listed[message] == 0 {
					findings = append(findings, f.find(call, strconv.Quote(message)+" is missing in "+MessagesPage+": add a row that says what it means and what to do"))
				}
			}
		}
	}
	for message, line := range listed {
		if !logged[message] {
			findings = append(findings, Finding{MessagesPage, line, strconv.Quote(message) + " is not logged at WARN or ERROR: quote the message as it is in the code, or remove the row"})
		}
	}
	return sorted(findings)
}

// listedMessages returns the messages in the tables of [MessagesPage], with their lines.
func (t *Tree) listedMessages() map[string]int {
	listed := map[string]int{}
	i := slices.IndexFunc(t.Files, func(f *File) bool { return f.Path == MessagesPage })
	if i < 0 {
		return listed
	}
	inTables := false
	for n, line := range bytes.Split(t.Files[i].Data, []byte("\n")) {
		switch text := string(line); text {
		case "<!-- log messages -->", "<!-- /log messages -->":
			inTables = text == "<!-- log messages -->"
		default:
			if row, ok := strings.CutPrefix(text, "| `"); ok && inTables {
				message, _, _ := strings.Cut(row, "`")
				listed[message] = n + 1
			}
		}
	}
	return listed
}

// warnings returns the calls in decl that log a fixed message at WARN or ERROR. A call of Log or
// LogAttrs counts if decl contains LevelWarn or LevelError.
func warnings(decl ast.Decl) map[*ast.CallExpr]string {
	found, variable := map[*ast.CallExpr]string{}, map[*ast.CallExpr]string{}
	isWarning := false
	ast.Inspect(decl, func(n ast.Node) bool {
		if sel, ok := n.(*ast.SelectorExpr); ok && (sel.Sel.Name == "LevelWarn" || sel.Sel.Name == "LevelError") {
			isWarning = true
		}
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		sel, ok := call.Fun.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		switch sel.Sel.Name {
		case "Warn", "Error":
			note(found, call, 0)
		case "WarnContext", "ErrorContext":
			note(found, call, 1)
		case "Log", "LogAttrs":
			note(variable, call, 2)
		}
		return true
	})
	if isWarning {
		maps.Copy(found, variable)
	}
	return found
}

// note adds a call to calls if its argument i is a string literal.
func note(calls map[*ast.CallExpr]string, call *ast.CallExpr, i int) {
	if i >= len(call.Args) {
		return
	}
	if lit, ok := call.Args[i].(*ast.BasicLit); ok && lit.Kind == token.STRING {
		if message, err := strconv.Unquote(lit.Value); err == nil {
			calls[call] = message
		}
	}
}
