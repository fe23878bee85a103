package advise

import (
	"encoding/csv"
	"errors"
	"regexp"
	"slices"
	"strings"
)

// severities are the words that PostgreSQL writes between log_line_prefix and a message, or a part of
// a message such as its DETAIL. A colon and two spaces follow.
var severities = append([]string{
	"LOG", "DETAIL", "STATEMENT", "ERROR", "HINT", "CONTEXT", "LOCATION", "QUERY", "FATAL", "PANIC", "WARNING", "NOTICE", "INFO",
	"DEBUG1", "DEBUG2", "DEBUG3", "DEBUG4", "DEBUG5", "BACKTRACE",
}, translatedLog...)

// translatedLog is the severity LOG in the languages that translate it.
var translatedLog = []string{"LOGG", "СООБЩЕНИЕ", "ЗАПИСУВАННЯ", "ჟურნალი", "로그", "日志"}

// isLog reports whether a severity is LOG, in any language.
func isLog(severity string) bool {
	return severity == "LOG" || slices.Contains(translatedLog, severity)
}

// cutSeverity cuts an entry at its first severity. If there is none, severity is "".
func cutSeverity(entry string) (prefix, severity, message string) {
	for at := 0; ; at++ {
		next := strings.Index(entry[at:], ":  ")
		if next < 0 {
			return cutCollapsed(entry)
		}
		at += next
		for _, word := range severities {
			if prefix, found := strings.CutSuffix(entry[:at], word); found {
				return prefix, word, entry[at+len(":  "):]
			}
		}
	}
}

// cutCollapsed is cutSeverity for a statement that was copied from a web page, which shows two spaces
// as one.
func cutCollapsed(entry string) (prefix, severity, message string) {
	prefix, message, _ = strings.Cut(entry, "LOG: ")
	if strings.HasPrefix(message, "statement: ") || strings.HasPrefix(message, "execute ") || strings.HasPrefix(message, "duration: ") {
		return prefix, "LOG", message
	}
	return entry, "", ""
}

// sqlState is the code before a message with log_error_verbosity=verbose. AUDIT is none (errcodes.txt).
var sqlState = regexp.MustCompile(`^[0-9A-Z]{2}[0-9P][0-9A-Z]{2}: `)

// parseStderr reads an entry of the format stderr. Each line after the first one begins with an
// additional tab.
func parseStderr(entry string, form *linePrefix) (m logMessage, ok bool) {
	prefix, severity, text := cutSeverity(entry)
	if !isLog(severity) {
		return m, false
	}
	text = strings.ReplaceAll(strings.TrimRight(text, "\r\n"), "\n\t", "\n")
	session, known := form.session(prefix)
	m = logMessage{session: session, text: text[len(sqlState.FindString(text)):]}
	if !known {
		m.oddPrefix = prefix + severity + ":"
	}
	return m, true
}

// csvBegin matches the first line of an entry of the format csvlog, up to the number of the entry
// in its session. It distinguishes entries from lines of multi-line statements.
var csvBegin = regexp.MustCompile(`^"?[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9:.]+ [^,;\t"]+"?(?:` + csvStart(",") + `|` + csvStart(";") + `|` + csvStart(`\t`) + `)`)

// csvStart returns the pattern for the columns after the time. A program that saves the log again may
// use another delimiter, and quote other columns than PostgreSQL does.
func csvStart(delimiter string) string {
	text, number := `(?:"(?:[^"]|"")*"|[^"`+delimiter+`]*)`, `"?[0-9]+"?`
	return strings.Join([]string{"", text, text, number, text, `"?[0-9a-f]+\.[0-9a-f]+"?`, number, ""}, delimiter)
}

// csvStatement matches the columns of csvlog from the severity to the start of a statement.
var csvStatement = regexp.MustCompile(`LOG"?[,;\t] ?"?[0-9.E+]+"?[,;\t] ?"?(?:statement: |execute |duration: )`)

// Columns of the format csvlog.
const (
	csvSession  = 5
	csvSeverity = 11
	csvMessage  = 13
)

// parseCSV reads an entry that csvBegin matches. ok is false if its level is not LOG.
func parseCSV(entry string) (m logMessage, ok bool, err error) {
	r := csv.NewReader(strings.NewReader(entry))
	r.Comma = rune(entry[strings.IndexAny(entry, ",;\t")])
	fields, err := r.Read()
	if bad, is := errors.AsType[*csv.ParseError](err); is {
		return m, false, bad.Err // its line is not that of the file
	}
	if len(fields) <= csvMessage {
		return m, false, errors.New("it has too few columns")
	}
	return logMessage{session: fields[csvSession], text: fields[csvMessage]}, isLog(fields[csvSeverity]), nil
}
