package advise

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"regexp"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/router"
)

// reportLogs reports on the statements in logs. Without names it reads the standard input.
func reportLogs(s cli.Streams, names []string, asJSON bool) error {
	if len(names) == 0 {
		names = []string{"-"}
	}
	w := newRouteCounts()
	for _, name := range names {
		if err := w.addLogFile(s.In, name); err != nil {
			return cli.Failed(fmt.Errorf("route: %w", err), "")
		}
	}
	if w.empty() {
		return cli.Failed(fmt.Errorf("route: no statements in %s", strings.Join(names, ", ")),
			"set log_statement = 'all' and lc_messages = 'C' on the server, reload its configuration, and use the application for a while")
	}
	return w.report(s.Out, asJSON)
}

// addLogFile adds the statements in a log. If name is "-", it reads the log from the parameter in
// instead of a file.
func (w *routeCounts) addLogFile(in io.Reader, name string) error {
	if name == "-" {
		if err := w.addLog(in); err != nil {
			return fmt.Errorf("standard input: %w", err)
		}
		return nil
	}
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // it was only read
	err = w.addLog(file)
	if _, named := errors.AsType[*fs.PathError](err); err == nil || named {
		return err
	}
	return fmt.Errorf("%s: %w", name, err)
}

// addLog adds the statements in a log.
func (w *routeCounts) addLog(log io.Reader) error {
	for m, err := range logMessages(log) {
		if err != nil {
			return err
		}
		if m.bounds() {
			w.end(m.session)
		}
		if sql, ok := m.statement(); ok && !isFromTool(sql) {
			w.add(m.session, "", sql)
		}
	}
	return nil
}

// areSQLFiles reports whether args are files with SQL. An argument that ends in .sql and contains
// no white space counts as a file even if the file does not exist: no SQL statement looks like
// that.
func areSQLFiles(args []string) (bool, error) {
	files := 0
	for _, arg := range args {
		info, err := os.Stat(arg)
		exists := err == nil && !info.IsDir()
		switch {
		case strings.HasSuffix(arg, ".sql") && (exists || !strings.ContainsAny(arg, " \t\r\n")):
			files++
		case exists && (strings.HasSuffix(arg, ".log") || strings.HasSuffix(arg, ".csv") || strings.HasSuffix(arg, ".json")):
			return false, cli.UsageError(fmt.Sprintf("route: %s is no SQL text", arg), "helios route --log "+arg+" reads a log of PostgreSQL")
		}
	}
	if files > 0 && files < len(args) {
		return false, cli.UsageError("route: the arguments must be either all SQL texts, or all files that end in .sql", "call helios route twice")
	}
	return files > 0, nil
}

// reportSQLFiles reports on the statements in files.
func reportSQLFiles(s cli.Streams, names []string, asJSON bool) error {
	w := newRouteCounts()
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			return cli.Failed(fmt.Errorf("route: %w", err), "")
		}
		w.addSQLFile(name, string(text))
	}
	if w.empty() {
		return cli.Failed(fmt.Errorf("route: no statements in %s", strings.Join(names, ", ")), "the files must contain SQL, with semicolons between the statements")
	}
	return w.report(s.Out, asJSON)
}

var (
	// queryName matches the comment in which sqlc and similar tools expect the name of a query.
	queryName = regexp.MustCompile(`^(?:\s*--[^\n]*\n)*?\s*(?:--|/\*)\s*name:\s*(\S+)`)
	// queryStart matches such a comment if it also has the kind of the query. With these comments, no
	// semicolon is needed between queries.
	queryStart = regexp.MustCompile(`(?m)^[ \t]*(?:--|/\*)[ \t]*name:[ \t]*\S+[ \t]+:[a-z]+`)
	// sqlcCall matches what sqlc replaces by a parameter or by columns.
	sqlcCall = regexp.MustCompile(`(?i)\bsqlc\.(?:n?arg|slice|embed)\s*\([^()]*\)`)
)

// statementsIn yields the statements in the text of a file.
func statementsIn(text string) iter.Seq[string] {
	return func(yield func(string) bool) {
		start := 0
		for _, at := range append(queryStart.FindAllStringIndex(text, -1), []int{len(text)}) {
			for sql := range router.Split(text[start:at[0]]) {
				if !yield(sql) {
					return
				}
			}
			start = at[0]
		}
	}
}

// addSQLFile adds the statements in the text of a file. Commands of psql such as \set are skipped.
func (w *routeCounts) addSQLFile(file, text string) {
	text = strings.TrimPrefix(text, "\ufeff") // Windows editors put a byte order mark there
	for sql := range statementsIn(text) {
		for strings.HasPrefix(sql, `\`) {
			_, sql, _ = strings.Cut(sql, "\n")
			sql = strings.TrimSpace(sql)
		}
		name := ""
		if found := queryName.FindStringSubmatch(sql); found != nil {
			name = found[1]
		}
		w.add(file, name, sqlcCall.ReplaceAllLiteralString(sql, "$1"))
	}
	w.end(file)
}
