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
	LeftOut    int            `json:"left_out,omitempty"`    // executions of rare statements that are not in Others
	Notes      []string       `json:"notes,omitempty"`       // why the result may be wrong
}

// ignoresTransactions is printed if the log does not show which statements are in a transaction.
const ignoresTransactions = `The log lines have no process IDs, so reads in transactions are counted as if they were alone.
Set log_line_prefix = '%m [%p] ' on the server to have them.`

// maxRows limits the statements in a report as text.
const maxRows = 100

// notes returns the reasons why the result may be wrong.
func (w *routeCounts) notes() (notes []string) {
	if note := w.sessionNote(); note != "" {
		notes = append(notes, note)
	}
	if w.summed {
		notes = append(notes, "pg_stat_statements does not show which statements share a transaction, so reads in transactions are counted as if they were alone.")
	}
	if w.noStatements > 0 {
		notes = append(notes, fmt.Sprintf("Not counted: %s without a statement, such as %q.", cli.Count(w.noStatements, "row"), cli.Shorten(w.noStatement, sqlWidth)))
	}
	if w.audited {
		notes = append(notes, "The entries of pgaudit are not counted.")
	}
	return append(notes, w.coverage.notes()...)
}

// sessionNote says if the result depends on sessions that are not certain; else it returns "".
func (w *routeCounts) sessionNote() string {
	const alone, ask = ", so reads in transactions may be counted as if they were alone.", "\nPass the server's value (SHOW log_line_prefix) with --log_line_prefix."
	example := cli.Shorten(w.odd.oddPrefix, 2*sqlWidth)
	switch {
	case !w.began, example == "" && !w.unfollowed:
		return ""
	case example == "":
		return ignoresTransactions
	case w.prefix.given != nil:
		return fmt.Sprintf("--log_line_prefix does not match %q%s%s", example, alone, ask)
	case w.odd.session == "" || w.unfollowed:
		return fmt.Sprintf("The log_line_prefix of %q is unknown or ambiguous%s%s", example, alone, ask)
	}
	return fmt.Sprintf("The log_line_prefix of %q is unknown. The result is right only if its number in brackets is the process ID.%s", example, ask)
}

// empty reports whether there are no statements.
func (w *routeCounts) empty() bool { return w.statements == 0 }

// report prints the result.
func (w *routeCounts) report(out io.Writer, asJSON bool) error {
	w.finish()
	if asJSON {
		r := routeReport{Statements: w.statements, Replica: w.replica, Followed: !w.unfollowed && !w.summed, Others: w.findings, LeftOut: w.dropped, Notes: w.notes()}
		if r.Others == nil {
			r.Others = []routeFinding{}
		}
		return cli.WriteJSON(out, r)
	}
	fmt.Fprintf(out, "Replicas can answer %d of %d statements (%d%%).\n", w.replica, w.statements, 100*w.replica/w.statements)
	for _, note := range w.notes() {
		fmt.Fprintln(out, note)
	}
	if len(w.findings) == 0 {
		return nil
	}
	if err := writeFindings(out, w.findings[:min(len(w.findings), maxRows)]); err != nil {
		return err
	}
	w.writeLeftOut(out)
	return nil
}

// writeLeftOut says what the table lacks.
func (w *routeCounts) writeLeftOut(out io.Writer) {
	if rest := w.findings[min(len(w.findings), maxRows):]; len(rest) > 0 {
		executions := 0
		for _, f := range rest {
			executions += f.Count
		}
		fmt.Fprintf(out, "\nLeft out: %d more rows with %d executions. --json lists them.\n", len(rest), executions)
	}
	if w.dropped > 0 {
		fmt.Fprintf(out, "Left out to limit the memory: %d executions of rare statements. The share includes them, but a COUNT may be too low.\n", w.dropped)
	}
}

// writeFindings prints the table.
func writeFindings(out io.Writer, findings []routeFinding) error {
	t := cli.NewTable("COUNT", "REASON", "STATEMENT")
	for _, f := range findings {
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
