package advise

import (
	"fmt"
	"io"
	"strconv"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
)

// A routeReport is the answer about the statements of an application.
type routeReport struct {
	Statements int            `json:"statements"`
	Replica    int            `json:"replica"`               // number of statements that replicas can answer
	Followed   bool           `json:"transactions_followed"` // false if the log does not show which statements share a transaction
	Others     []routeFinding `json:"others"`                // the most frequent first
}

// ignoresTransactions is printed if the log does not show which statements are in a transaction.
const ignoresTransactions = `The log lines have no process IDs, so reads in transactions are counted as if they were alone.
Set log_line_prefix = '%m [%p] ' on the server to have them.
`

// empty reports whether there are no statements.
func (w *routeCounts) empty() bool { return w.statements == 0 }

// report prints the result.
func (w *routeCounts) report(out io.Writer, asJSON bool) error {
	w.finish()
	if asJSON {
		r := routeReport{Statements: w.statements, Replica: w.replica, Followed: !w.unfollowed && !w.summed, Others: w.findings}
		if r.Others == nil {
			r.Others = []routeFinding{}
		}
		return cli.WriteJSON(out, r)
	}
	note := ""
	if w.unfollowed {
		note = ignoresTransactions
	}
	if w.summed {
		note += "pg_stat_statements does not show which statements share a transaction, so reads in transactions are counted as if they were alone.\n"
	}
	if w.audited {
		note += "The entries of pgaudit are not counted.\n"
	}
	fmt.Fprintf(out, "Replicas can answer %d of %d statements (%d%%).\n%s", w.replica, w.statements, 100*w.replica/w.statements, note)
	if len(w.findings) == 0 {
		return nil
	}
	t := cli.NewTable("COUNT", "REASON", "STATEMENT")
	for _, f := range w.findings {
		sql := f.SQL
		if f.Name != "" {
			sql = f.Name + ": " + sql
		}
		t.Add(cli.Cell{Text: strconv.Itoa(f.Count)}, cli.Cell{Text: cli.Shorten(f.Reason, reasonWidth)}, cli.Cell{Text: cli.Shorten(sql, sqlWidth)})
		if f.Remedy != "" {
			t.Add(cli.Cell{}, cli.Cell{}, cli.Cell{Text: "remedy: " + f.Remedy, Shade: cli.Good})
		}
	}
	fmt.Fprintln(out)
	return t.Write(out)
}
