package advise

import (
	"regexp"
	"strconv"
	"strings"
)

// A logLine is a line of PostgreSQL's log, with the facts from the prefixes that other programs have
// put before it.
type logLine struct {
	text     string
	source   string // the container, host or process; lines of different sources may be interleaved
	prefixed bool
	partial  bool   // a container runtime has cut the line, and the next one of the source has the rest
	syslog   bool   // the line went through syslog or the journal
	pid      string // of the process that has written it there
}

// Parts of toolPrefixes.
const (
	clock      = `\d\d:\d\d:\d\d(?:[.,]\d+)?`
	rfc3339    = `\d{4}-\d\d-\d\dT` + clock + `(?:Z|[+-]\d\d:?\d\d)?`
	syslogTime = `(?:\pL{3,5}\.? +\d\d? ` + clock + `|` + rfc3339 + `|\w{3} \d{4}-\d\d-\d\d ` + clock + ` \S+|\[ *\d+\.\d{6}\]|\d{10}\.\d{6})`
	syslogTag  = `([^\s\[\]:]+(?:\[([\w.-]+)\])?):(?: |$)`
)

// toolPrefixes are the prefixes that programs put before each line of a log. The submatches name the
// source. For syslog, the last one is the process ID.
var toolPrefixes = []struct {
	form   *regexp.Regexp
	sign   string // is in each match; it is faster to look for than form
	syslog bool
}{
	{regexp.MustCompile(`^([\w.@-]+) +\|(?: |$)`), " |", false},                                            // docker compose logs, docker service logs
	{regexp.MustCompile(`^\[(\w+/[\w./-]+)\](?: |$)`), "/", false},                                         // kubectl logs --prefix
	{regexp.MustCompile(`^` + rfc3339 + ` (stdout|stderr) [FP](?: |$)`), " std", false},                    // CRI, in /var/log/pods
	{regexp.MustCompile(`^(?:<\d+>)?` + syslogTime + ` (?:([\w.-]+) )?` + syslogTag), ":", true},           // RFC 3164, rsyslog, journalctl
	{regexp.MustCompile(`^<\d+>1 \S+ (\S+) (\S+) (\S+) \S+ (?:-|(?:\[[^\]]*\])+) {1,2}`), ">1 ", true},     // RFC 5424
	{regexp.MustCompile(`^(?:<\d+>)?` + syslogTime + ` ([\w.-]+) app\[(postgres\.\d+)\] `), " app[", true}, // a log drain of Heroku
	{regexp.MustCompile(`^` + rfc3339 + `(?: |$)`), "T", false},                                            // docker and kubectl with --timestamps
}

var colors = regexp.MustCompile(`\x1b\[[0-9;]*[mK]`)

// cutPrefixes removes the prefixes of other programs from l.text.
func (l *logLine) cutPrefixes() {
	if strings.Contains(l.text, "\x1b[") {
		l.text = colors.ReplaceAllLiteralString(l.text, "")
	}
	for l.cutPrefix() {
		l.prefixed = true
	}
}

// cutPrefix removes one prefix, and reports whether there was one.
func (l *logLine) cutPrefix() bool {
	if (len(l.text) > 10 && l.text[4] == '-' && l.text[10] == ' ') || isIndented(l.text) { // PostgreSQL's own timestamp
		return false
	}
	start := l.text[:min(len(l.text), 400)]
	for _, p := range toolPrefixes {
		if !strings.Contains(start, p.sign) {
			continue
		}
		found := p.form.FindStringSubmatch(start)
		if found == nil {
			continue
		}
		if _, severity, _ := cutSeverity(l.text[:min(len(l.text), len(found[0])+1)]); severity != "" { // LOG: is no tag of syslog
			continue
		}
		l.text, l.source = l.text[len(found[0]):], l.source+strings.Join(found[1:], " ")
		l.partial = l.partial || (p.sign == " std" && strings.HasSuffix(found[0], " P "))
		if p.syslog {
			l.syslog, l.pid = true, found[len(found)-1]
		}
		return true
	}
	return false
}

// syslogEscapes restores the control characters that rsyslog writes in octal.
var syslogEscapes = strings.NewReplacer("#011", "\t", "#012", "\n", "#015", "")

// syslogNumbers matches the numbers that PostgreSQL puts before a message for syslog (write_syslog in
// elog.c): [message-chunk], [message] or, without syslog_sequence_numbers, [chunk]. Heroku adds the
// name of the database.
var syslogNumbers = regexp.MustCompile(`^(?:\[[A-Z_]+\] +)?\[(\d+)(?:-(\d+))?\](?: |$)`)

// cutChunk returns the text after the numbers for syslog, and whether it continues a message. found
// is false if there are no numbers.
func cutChunk(text string) (rest string, continues, found bool) {
	if !strings.HasPrefix(text, "[") {
		return text, false, false
	}
	numbers := syslogNumbers.FindStringSubmatch(text[:min(len(text), 100)])
	if numbers == nil {
		return text, false, false
	}
	rest = text[len(numbers[0]):]
	_, severity, _ := cutSeverity(rest)
	return rest, (isIndented(rest) && severity == "") || strings.HasPrefix(rest, "\t") || (severity == "" && numbers[2] != "1"), true
}

// chunkSize is a little less than PG_SYSLOG_LIMIT, at which PostgreSQL divides a line.
const chunkSize = 890

// continuesLine reports whether a chunk for syslog is the rest of a long line, rather than the next
// line. before is the length of the chunk before it. PostgreSQL divides before a space if it can.
func continuesLine(before int, chunk string) bool {
	word, _, _ := strings.Cut(strings.TrimPrefix(chunk, " "), " ")
	return !strings.HasPrefix(chunk, "\t") && !strings.HasPrefix(chunk, "        ") && before+len(word) >= chunkSize
}

var repeated = regexp.MustCompile(`(?s)^message repeated (\d{1,6}) times: \[ ?(.*)\]$`)

// cutRepeats returns the message for which rsyslog has written a summary, and its number.
func cutRepeats(text string) (message string, n int) {
	if found := repeated.FindStringSubmatch(text); found != nil {
		n, _ = strconv.Atoi(found[1]) // it has only digits
		return found[2], n
	}
	return text, 1
}

// isIndented reports whether a line begins with a tab, or with the spaces that a terminal makes of it.
func isIndented(line string) bool { return line != "" && (line[0] == '\t' || line[0] == ' ') }
