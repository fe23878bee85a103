package advise

import (
	"cmp"
	"errors"
	"regexp"
	"strings"
	"sync"
)

// commonPrefixes are the values of log_line_prefix that need no flag. %m also stands for %t. No two of
// them may match one text and disagree, so '%m [%p] [%x] ' and '%m [%x] [%p] ' are not here.
var commonPrefixes = []string{
	"%m [%p] %q%u@%d ", // Debian; its start is PostgreSQL's default
	"%m [%p] %u ",
	"%m [%p] %u %d ",
	"%m [%p] %u@%d %h ",
	"%m [%p] %u@%d/%a ",
	"%m [%p] user=%u,db=%d%q,app=%a ",
	"%m [%p] [user=%u,db=%d,app=%a] ", // pganalyze
	"%m [%p-%l] %q%u@%d ",             // older Debian
	"%m [%p]: %q[%l-1] ",
	"%m [%p]: user=%u,db=%d%q,app=%a ", // pgBadger; in this table, a last %a also matches further fields
	"%m [%p]: db=%d,user=%u%q,app=%a ",
	"%m [%p]: [%l-1] user=%u,db=%d%q,app=%a ",
	"%m [%p]: [%l-1] db=%d,user=%u%q,app=%a ", // also Cloud SQL
	"%m [%p]: [%l-1] [trx_id=%x] user=%u,db=%d ",
	"%m [%p][%v] : [%l-1] %q[app=%a] ",
	"%m [%p][%b][%v][%x] %q[user=%u,db=%d,app=%a] ", // Crunchy Bridge
	"[%p][%b][%v][%x] %q[user=%u,db=%d,app=%a] ",
	"[%p][%b][%v][%x] [user=%u,db=%d,app=%a] [%h]",
	"%m:%r:%u@%d:[%p]:", // RDS and Aurora
	"%m:%r:%u@%d:[%p]:%l:%e:%s:%v:%x:%c:%q%a:",
	"%m-%c-", // Azure
	"%m %r %d %u [%x] [%p]",
	"%m %u %d [%p]",
	"%m %u@%d %p %r ",
	"%m %p %q%u@%d ",
	"%m %p %u %d %q%r ",
	"%m %u %d %p ",
	"%m %d %u %p ",
	"[%p] ",
	"[%p]: [%l-1] db=%d,user=%u ", // Cloud SQL in Cloud Logging
	"[%p]: [%l-1] user=%u,db=%d%q,app=%a ",
}

// Parts of escapes.
const (
	anyText    = `.*?`
	prefixTime = `\d{4}-\d\d-\d\d ` + clock + ` (?:[A-Za-z]+|[+-][\d:]+)`
	prefixName = `\[unknown\]|[^\s\d\[\]][^\s\[\]]*|`
	prefixHost = `\[local\]|\[none\]|[\w.:%-]*`
	sessionID  = `[0-9a-f]{8}\.[0-9a-f]+`
	processID  = `[1-9]\d*` // never 0, which is the usual value of %x
)

// escapes has a pattern for each escape of log_line_prefix (log_status_format in elog.c).
var escapes = map[string]string{
	"a": anyText, "b": anyText, "i": anyText, "u": prefixName, "d": prefixName,
	"h": prefixHost, "L": prefixHost, "r": `(?:` + prefixHost + `)(?:\(\d+\))?`,
	"m": prefixTime, "t": prefixTime, "s": prefixTime, "n": `\d+\.\d{3}`,
	"p": `(?P<p>` + processID + `)`, "c": `(?P<c>` + sessionID + `)`, "P": `\d*`,
	"l": `\d+`, "x": `\d+`, "v": `-?\d+/\d+|`, "Q": `-?\d+`, "e": `[0-9A-Z]{5}`, "%": `%`,
}

var (
	// prefixPart matches literal text, or an escape with its padding.
	prefixPart = regexp.MustCompile(`[^%]+|%(-?\d*)(.?)`)
	// joinedNumbers matches a %p that nothing divides from another number.
	joinedNumbers = regexp.MustCompile(`%[lxvPQ]%p|%p%[lxvPQ]`)
)

// prefixPattern returns the pattern for the texts that a value of log_line_prefix produces. If loose is
// set, names may be any text, and another program's prefix may come first.
func prefixPattern(value string, loose bool) string {
	pattern, end := `^ *`, ` *$`
	if loose {
		pattern = `^(?:.*? )??`
	}
	for _, part := range prefixPart.FindAllStringSubmatch(strings.Trim(value, " "), -1) {
		padding, escape := part[1], part[2]
		field := escapes[escape] // PostgreSQL ignores an unknown escape
		if loose && field == prefixName {
			field = anyText
		}
		switch {
		case part[0][0] != '%':
			pattern += regexp.QuoteMeta(part[0])
		case escape == "q": // processes without a session stop here
			pattern, end = pattern+`(?:`, `)?`+end
		case padding != "":
			pattern += ` *(?:` + field + `) *`
		default:
			pattern += `(?:` + field + `)`
		}
	}
	return pattern + end
}

var commonForms = sync.OnceValue(func() (forms []*regexp.Regexp) {
	for _, value := range commonPrefixes {
		forms = append(forms, regexp.MustCompile(prefixPattern(value, false)))
	}
	return forms
})

// A linePrefix finds the session in the text that log_line_prefix has produced. The zero value knows
// the commonPrefixes.
type linePrefix struct {
	given []*regexp.Regexp // the forms of the server's value, the strict one first; nil if it is not known
	last  *regexp.Regexp   // the common form that has matched last
}

// set takes the server's value of log_line_prefix.
func (p *linePrefix) set(value string) error {
	if joinedNumbers.MatchString(value) && !strings.Contains(value, "%c") {
		return errors.New("nothing divides %p from the number next to it; set log_line_prefix = '%m [%p] ' on the server")
	}
	p.given = nil
	for _, loose := range []bool{false, true} {
		form, err := regexp.Compile(prefixPattern(value, loose))
		if err != nil {
			return err
		}
		p.given = append(p.given, form)
	}
	return nil
}

var (
	// labelled matches an ID that needs no known prefix, because of its form or its label.
	labelled = regexp.MustCompile(`\b(?P<c>` + sessionID + `)\b|(?i:\b(?:pid|process))[=: ]+"?(?P<p>` + processID + `)`)
	// bracketed matches a number that may be %p, %x or %l.
	bracketed = regexp.MustCompile(`\[ *(\d+)(?:-\d+)? *\]`)
)

// session returns the session ID or the process ID in the text before a severity; "" if there is none.
// known is false if the text has an unknown form. The ID is then a guess: the only number in brackets.
func (p *linePrefix) session(text string) (id string, known bool) {
	forms := p.given
	if forms == nil {
		if id, ok := sessionIn(p.last, text); ok {
			return id, true
		}
		forms = commonForms()
	}
	for _, form := range forms {
		if id, ok := sessionIn(form, text); ok {
			p.last = form
			return id, true
		}
	}
	if p.given != nil {
		return "", false
	}
	if id, ok := sessionIn(labelled, text); ok {
		return id, true
	}
	if numbers := bracketed.FindAllStringSubmatch(text, 2); len(numbers) == 1 && numbers[0][1] != "0" {
		return numbers[0][1], false
	}
	return "", !strings.ContainsAny(times.ReplaceAllLiteralString(text, ""), "0123456789") // without a number, it has no ID
}

// begins reports whether a line begins with the server's value, if that is known.
func (p *linePrefix) begins(line string) bool {
	if p.given == nil {
		return false
	}
	text, _, _ := cutSeverity(line)
	return p.given[0].MatchString(text)
}

// followsNumbers reports whether line, which is the rest after numbers in brackets, has a whole prefix
// with a session. The numbers are then those for syslog. One more number is no proof: '[%p] [%x] '.
func (p *linePrefix) followsNumbers(line string) bool {
	text, _, _ := cutSeverity(line)
	id, known := p.session(text)
	return known && id != "" && strings.TrimSpace(text) != "["+id+"]"
}

// sessionIn returns %c, or else %p, if form matches text. form may be nil.
func sessionIn(form *regexp.Regexp, text string) (id string, ok bool) {
	if form == nil {
		return "", false
	}
	found := form.FindStringSubmatch(text)
	group := func(name string) string {
		if at := form.SubexpIndex(name); at > 0 && found != nil {
			return found[at]
		}
		return ""
	}
	return cmp.Or(group("c"), group("p")), found != nil
}
