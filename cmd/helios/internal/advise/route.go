package advise

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/textfile"
	"github.com/heliosdb/helios/router"
)

// Command shows where the driver sends statements.
func Command() cli.Command {
	return cli.Command{
		Name:    "route",
		Args:    "[SQL... | FILE.sql... | DIR... | --log LOG...]",
		Summary: "show whether a replica may answer a statement, and why",
		About: `Each argument is one SQL text. Without arguments the texts are read from the
standard input, one per line. Nothing is executed, and no server is contacted.

  replica  certainly a pure read: any node with fresh enough data may answer it
  primary  it writes, may write, or reads the state of the server itself
  session  it uses or changes state of the server session: it and all later
           statements go to the same connection to the primary

A function that is not in the built-in table counts as one that writes;
--json lists these functions. The driver knows more: it looks them up in the
catalog of the database.

For a whole application, pass the files with its statements, their directory, or
a log of PostgreSQL with log_statement = 'all' or log_min_duration_statement = 0.
The command then prints which share of the statements replicas can answer. It
lists the others, the most frequent first, with the reason and, if there is one,
the remedy. BEGIN, COMMIT and the like are not counted.

  helios route queries/*.sql
  helios route --log /var/log/postgresql/postgresql-17-main.log
  psql --csv -c 'TABLE pg_stat_statements' | helios route --log

Semicolons or lines such as "-- name: GetUser" separate the statements in a file.
Commands of psql and rows of COPY are skipped. Files may be in UTF-8 or UTF-16,
and compressed with gzip.

A log may have the format stderr, csvlog, jsonlog or syslog, with the prefixes of
journalctl, Docker or kubectl, or be a cloud console's export in JSON or CSV. An
export of pg_stat_statements needs the columns query and calls.
- stands for the standard input. To follow transactions, the log must have
process IDs, as with log_line_prefix = '%m [%p] '. Common prefixes are known. For
another one, the command asks for --log_line_prefix.`,
		Flags: func(fs *flag.FlagSet) cli.Action {
			zero := fs.Bool("0", false, "texts on the standard input are separated by NUL instead of line breaks")
			asJSON := fs.Bool("json", false, "print one JSON object per statement, or one for all files")
			var logs []string // of --log=LOG
			isLog := false
			fs.BoolFunc("log", "the arguments are logs of PostgreSQL; without arguments, the standard input is one", func(value string) error {
				if isLog = true; value != "true" {
					logs = append(logs, value)
				}
				return nil
			})
			var prefix linePrefix
			fs.Func("log_line_prefix", "the server's `value` of log_line_prefix, which tells where a log has the process IDs", prefix.set)
			return func(_ context.Context, s cli.Streams, args []string) error {
				if isLog {
					return reportLogs(s, append(logs, args...), prefix, *asJSON)
				}
				if prefix.given != nil {
					return cli.UsageError("route: --log_line_prefix is only for logs", "add --log")
				}
				files, err := areSQLFiles(args)
				if err != nil {
					return err
				}
				if files {
					return reportSQLFiles(s, args, *asJSON)
				}
				w := &routeWriter{out: bufio.NewWriter(s.Out), asJSON: *asJSON}
				if len(args) > 0 {
					return w.arguments(args)
				}
				delimiter := byte('\n')
				if *zero {
					delimiter = 0
				}
				return w.stream(s.In, delimiter)
			}
		},
	}
}

// routed is the output for one statement.
type routed struct {
	Route     string   `json:"route"` // primary, replica or session
	Class     string   `json:"class"`
	Reason    string   `json:"reason"`
	Hint      string   `json:"hint,omitempty"`      // from a leading comment
	Functions []string `json:"functions,omitempty"` // unknown functions, which may write
	SQL       string   `json:"sql"`
}

// routeOf returns the route of stmt, based on its text alone.
func routeOf(stmt *router.Statement) routed {
	r := routed{Class: stmt.Class.String(), Reason: stmt.Reason, Functions: stmt.Functions, SQL: stmt.SQL}
	switch {
	case stmt.Class == router.Session:
		r.Route = "session"
	case stmt.Hint == router.HintPrimary, stmt.Class != router.Read && stmt.Hint == router.HintNone:
		r.Route = "primary"
	default:
		r.Route = "replica"
	}
	if stmt.Hint != router.HintNone {
		r.Hint = stmt.Hint.String()
		r.Reason = "hint in a comment; " + r.Reason
	}
	return r
}

// routeWriter prints the routes of statements.
type routeWriter struct {
	out    *bufio.Writer
	asJSON bool
}

// arguments prints the routes of the statements on the command line.
func (w *routeWriter) arguments(texts []string) error {
	for _, sql := range texts {
		if err := w.print(sql); err != nil {
			return err
		}
	}
	return w.out.Flush()
}

// stream prints the routes of the statements in a stream, one at a time. It writes each
// answer at once, for users who type statements.
func (w *routeWriter) stream(in io.Reader, delimiter byte) error {
	in, err := textfile.NewDelimitedReader(in, delimiter)
	if err != nil {
		return cli.Failed(fmt.Errorf("route: standard input: %w", err), "")
	}
	r := bufio.NewReaderSize(in, 64<<10)
	for sql, err := range texts(r, delimiter) {
		if err != nil {
			return cli.Failed(fmt.Errorf("route: standard input: %w", err), "")
		}
		if err := w.print(sql); err != nil {
			return err
		}
		if r.Buffered() == 0 {
			if err := w.out.Flush(); err != nil {
				return err
			}
		}
	}
	return w.out.Flush()
}

// texts yields the texts that are separated by delimiter.
func texts(r *bufio.Reader, delimiter byte) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for {
			text, err := r.ReadString(delimiter)
			if err != nil && !errors.Is(err, io.EOF) {
				yield("", err)
				return
			}
			text = strings.TrimSuffix(text, string(delimiter))
			if !yield(text, nil) || err != nil {
				return
			}
			next, _ := r.Peek(r.Buffered())                                     // so that endless zeros reach the limit quickly
			r.Discard(len(next) - len(bytes.TrimLeft(next, string(delimiter)))) //nolint:errcheck // they are in the buffer
		}
	}
}

// print writes the route of one statement, unless the statement is empty.
func (w *routeWriter) print(sql string) error {
	if sql = strings.TrimSpace(sql); sql == "" {
		return nil
	}
	r := routeOf(router.Classify(sql))
	if w.asJSON {
		return json.NewEncoder(w.out).Encode(r)
	}
	_, err := fmt.Fprintf(w.out, "%-7s  %-*s  %s\n", r.Route, reasonWidth, cli.Printable(cli.Shorten(r.Reason, reasonWidth)), cli.Printable(cli.Shorten(r.SQL, sqlWidth)))
	return err
}

// Widths of the columns, in characters.
const (
	reasonWidth = 38
	sqlWidth    = 72
)
