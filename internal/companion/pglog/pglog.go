package pglog

import (
	"cmp"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// An End is the reason why a server has ended.
type End struct {
	Cause   string // one of causes, or where to look; "" if the log names none, for example after SIGKILL
	Ordered bool   // the server was told to shut down
}

// entry matches a message after any log_line_prefix (send_message_to_server_log in elog.c). It knows
// all levels, so that the text of a statement is not taken for a message.
var entry = regexp.MustCompile(`^(?:[^\t].*?)??\b(DEBUG|INFO|NOTICE|WARNING|ERROR|LOG|FATAL|PANIC|DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT):  (?:[0-9A-Z]{5}: )?(.*)`)

// Parts of messages.
var (
	// ofSessions are FATAL messages that end one session, and not the server.
	ofSessions = []string{
		"the database system is", "terminating ", "authentication failed", "pg_hba.conf entry", "pg_hba.conf rejects", "too many",
		"connection to client lost", "could not connect to the primary", "could not receive data", "could not send", "could not start WAL streaming",
	}
	// summaries are FATAL messages whose reason is in the message before.
	summaries = []string{"could not load ", "contains errors", "could not create any "}
)

func containsAny(text string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// A reader follows the messages of the postmaster's last run (postmaster.c).
type reader struct {
	end   End
	fatal string // the last FATAL message that may have ended the server
	log   string // the last LOG message
}

func read(log string) reader {
	var r reader
	for line := range strings.Lines(log) {
		if m := entry.FindStringSubmatch(line); m != nil {
			r.add(m[1], m[2])
		}
	}
	return r
}

func (r *reader) add(level, text string) {
	switch {
	case level == "PANIC":
		r.end.Cause = cmp.Or(r.end.Cause, causeIn(text))
	case level == "FATAL" && containsAny(text, summaries) && causeIn(r.log) != unlisted:
		r.fatal = causeIn(text) + ": " + causeIn(r.log)
	case level == "FATAL" && !containsAny(text, ofSessions):
		r.fatal = causeIn(text)
	case level != "LOG":
	case strings.HasPrefix(text, "starting PostgreSQL"), strings.HasPrefix(text, "database system is ready to accept"):
		*r = reader{}
	case strings.HasPrefix(text, "received ") && strings.HasSuffix(text, " shutdown request"):
		if r.end.Cause == "" {
			r.end = End{Cause: causeIn(text), Ordered: true}
		}
	case strings.Contains(text, ") was terminated by signal"):
		r.end.Cause = cmp.Or(r.end.Cause, causeIn(text))
	case strings.HasPrefix(text, "startup process (PID"), text == "database system is shut down":
		r.end.Cause = cmp.Or(r.end.Cause, r.fatal)
	default:
		r.log = text
	}
}

// PathOf returns the file with the last messages of the server of a data directory. The parameter output is its standard error.
// With logging_collector, the file that current_logfiles names counts if it is newer.
func PathOf(dataDir string, output Output) string { return newer(output.Path, collected(dataDir)) }

// EndOf returns why the server of a data directory has ended, by the file of [PathOf].
func EndOf(dataDir string, output Output) End {
	path := PathOf(dataDir, output)
	text := tail(path)
	end := read(text).end
	if info, err := os.Stat(path); err == nil && path == output.Path && info.Size() < tailSize {
		if both := read(tail(output.Previous) + text).end; both != end {
			end, path = both, output.Previous
		}
	}
	if end.Cause == unlisted {
		end.Cause = "the cause is in " + path
	}
	return end
}

// collected returns the text file that the logging collector has written last; "" if there is none.
func collected(dataDir string) string {
	files, _ := os.ReadFile(filepath.Join(dataDir, "current_logfiles")) // missing without the collector
	for line := range strings.Lines(string(files)) {
		if path, ok := strings.CutPrefix(strings.TrimSpace(line), "stderr "); ok {
			if filepath.IsAbs(path) {
				return path
			}
			return filepath.Join(dataDir, path)
		}
	}
	return ""
}

// newer returns b if that file was not changed before a, and otherwise a.
func newer(a, b string) string {
	second, err := os.Stat(b)
	if err != nil {
		return a
	}
	if first, err := os.Stat(a); err == nil && first.ModTime().After(second.ModTime()) {
		return a
	}
	return b
}

// tailSize is how many bytes at the end of a log are read.
const tailSize = 32 << 10

// tail returns the last whole lines of a file; "" if it cannot be read.
func tail(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close() //nolint:errcheck // only read
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	from := max(0, info.Size()-tailSize)
	text, _ := io.ReadAll(io.NewSectionReader(f, from, tailSize)) // a part is better than nothing
	if from == 0 {
		return string(text)
	}
	_, lines, _ := strings.Cut(string(text), "\n")
	return lines
}

// OneLine returns the text of an error on one line. Of a quoted log it keeps only the cause, which may be
// shown to everybody.
func OneLine(text string) string {
	if !strings.Contains(text, "\n") {
		return text
	}
	own, _, _ := strings.Cut(text, quoteBegins)
	var lines []string
	for line := range strings.Lines(own) {
		if line = strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	if cause := QuotedCause(text); cause != "" {
		lines = append(lines, cause)
	}
	return strings.ReplaceAll(strings.Join(lines, "; "), ":; ", ": ")
}

// quoteBegins precedes the lines of a log in the text of an error.
const quoteBegins = "the server's log ends with:\n"

// QuotedCause returns the cause in the log that the text of an error quotes; "" if it quotes none.
func QuotedCause(text string) string {
	_, log, _ := strings.Cut(text, quoteBegins)
	if log = strings.TrimSpace(log); log == "" {
		return ""
	}
	r := read(log)
	return cmp.Or(r.end.Cause, r.fatal, causeInOutput(log[strings.LastIndexByte(log, '\n')+1:]))
}
