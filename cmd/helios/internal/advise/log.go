package advise

import (
	"bufio"
	"compress/gzip"
	"errors"
	"io"
	"iter"
	"strings"
)

// A logMessage is a message of level LOG in a PostgreSQL log.
type logMessage struct {
	session string // session ID or process ID; "" if the log does not have them
	text    string
}

// statement returns the SQL text that the message reports as executed. Each execution is reported
// once: log_min_duration_statement also logs parse and bind, which are skipped.
func (m logMessage) statement() (sql string, ok bool) {
	text := m.text
	if duration, ok := strings.CutPrefix(text, "duration: "); ok {
		_, text, _ = strings.Cut(duration, " ms  ")
	}
	if sql, ok := strings.CutPrefix(text, "statement: "); ok {
		return sql, true
	}
	execution, ok := strings.CutPrefix(text, "execute ")
	if !ok || strings.HasPrefix(execution, "fetch from ") { // more rows of the same execution
		return "", false
	}
	_, sql, ok = strings.Cut(execution, ": ") // the name of the prepared statement comes first
	return sql, ok
}

// bounds reports whether a session begins or ends with this message.
func (m logMessage) bounds() bool {
	return strings.HasPrefix(m.text, "connection received: ") || strings.HasPrefix(m.text, "disconnection: ")
}

// isFromTool reports whether a statement comes from the driver, psql or pg_dump instead of the
// application. These tools write pg_catalog before the names of functions, because the search_path
// could otherwise select other functions.
func isFromTool(sql string) bool {
	return strings.HasPrefix(sql, "SELECT pg_catalog.") || strings.HasPrefix(sql, "RESET SESSION AUTHORIZATION; ") || strings.HasPrefix(sql, "DO $helios$")
}

// logMessages yields the messages of a log in any of PostgreSQL's formats, one at a time. The log
// may be compressed with gzip, as logrotate does.
func logMessages(log io.Reader) iter.Seq2[logMessage, error] {
	return func(yield func(logMessage, error) bool) {
		in := bufio.NewReaderSize(log, 64<<10)
		if magic, _ := in.Peek(2); string(magic) == "\x1f\x8b" {
			unzipped, err := gzip.NewReader(in)
			if err != nil {
				yield(logMessage{}, err)
				return
			}
			in = bufio.NewReaderSize(unzipped, 64<<10)
		}
		start, _ := in.Peek(in.Size()) // logEntries gets the same error when it reads the first line
		format := logFormatOf(string(start))
		for entry, err := range logEntries(in, format.begins) {
			if err != nil {
				yield(logMessage{}, err)
				return
			}
			if m, ok := format.parse(entry); ok && !yield(m, nil) {
				return
			}
		}
	}
}

// logEntries yields the entries of a log. begins() reports whether a line is the first one of an
// entry. The entry ends before the next such line.
func logEntries(in *bufio.Reader, begins func(line string) bool) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		var entry strings.Builder
		for {
			line, err := in.ReadString('\n')
			if err != nil && !errors.Is(err, io.EOF) {
				yield("", err)
				return
			}
			if begins(line) && entry.Len() > 0 {
				if !yield(entry.String(), nil) {
					return
				}
				entry.Reset()
			}
			entry.WriteString(line)
			if err != nil {
				yield(entry.String(), nil)
				return
			}
		}
	}
}
