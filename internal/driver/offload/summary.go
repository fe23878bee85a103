package offload

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/router"
)

var (
	// summaryWord matches a command or a name in a result of router.Summarize. Its group is the part after the schema.
	summaryWord = regexp.MustCompile(`(?:(?:"[^"]*"|[^\s".]+)\.)*((?:"[^"]*")+|[^\s".]+)`)
	// withQuery matches the beginning of a query in WITH. Its group is the name.
	withQuery = regexp.MustCompile(`(?i)("[^"]*"|\w+)\s*(?:\([^()]*\)\s*)?\bAS\s*(?:(?:NOT\s+)?MATERIALIZED\s*)?\(`)
)

// searchedForWith limits the work for a long text, in bytes.
const searchedForWith = 16 << 10

// summarize returns the command and the tables of a read, and the tables alone.
func summarize(sql string) (summary, tables string) {
	words := summaryWord.FindAllStringSubmatch(strings.ToValidUTF8(router.Summarize(sql), "\uFFFD"), -1)
	if len(words) == 0 {
		return "", noTable
	}
	noTables := []string{"select", "table"}
	if head := sql[:min(len(sql), searchedForWith)]; strings.Contains(strings.ToLower(head), "with") { // the pattern is slow
		for _, query := range withQuery.FindAllStringSubmatch(head, -1) {
			noTables = append(noTables, folded(query[1]))
		}
	}
	var names []string
	for _, word := range words[1:] {
		if name := folded(word[1]); !slices.Contains(noTables, name) {
			names = append(names, strings.Trim(name, `"`))
		}
	}
	slices.Sort(names)
	tables = strings.Join(slices.Compact(names), ", ")
	return strings.TrimSpace(strings.ToUpper(words[0][0]) + " " + tables), cmp.Or(tables, noTable)
}

// folded returns a name in lower case, unless it has quotes.
func folded(name string) string {
	if strings.HasPrefix(name, `"`) {
		return name
	}
	return strings.ToLower(name)
}
