package lint

import (
	"go/ast"
	"regexp"
)

// removal matches the functions of the standard library that delete, move or empty a file.
var removal = regexp.MustCompile(`^(os\.(Remove|RemoveAll|Rename|Truncate)|(syscall|unix)\.(Unlink|Rename|Rmdir|Truncate).*)$`)

// OnlyDatadirDeletes finds code of the companion that deletes, moves or empties files by itself. Package disk may do
// that to single files.
func OnlyDatadirDeletes(t *Tree) []Finding {
	return inspect(t, func(f *File, n ast.Node) string {
		sel, ok := n.(*ast.SelectorExpr)
		ofCompanion := f.In("server", "internal/companion", "failover/consensus", "cmd/helios")
		if !ok || !ofCompanion || f.Test() || f.In("internal/companion/datadir") {
			return ""
		}
		name := callee(&ast.CallExpr{Fun: sel}) // also where the function is only passed on
		if !removal.MatchString(name) || (f.In("internal/companion/disk") && name != "os.RemoveAll") {
			return ""
		}
		return name + " in the companion: use disk.RemoveFile, disk.RenameFile or disk.RemoveEmptyDir for an entry that helios or PostgreSQL has made, " +
			"and package datadir for anything else, because a directory may have an operator's files or the last copy of the data"
	})
}
