package offload

import (
	"cmp"
	"strings"

	"github.com/heliosdb/helios/router"
)

// summarize returns the command and the tables of a read, and the tables alone.
func summarize(sql string) (summary, tables string) {
	command, names := router.Outline(sql)
	tables = strings.ToValidUTF8(strings.Join(names, ", "), "\uFFFD")
	return strings.TrimSpace(strings.ToValidUTF8(command, "\uFFFD") + " " + tables), cmp.Or(tables, noTable)
}
