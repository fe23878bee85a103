package confline

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

const blanks = " \t\r\n\v\f"

// Parse returns the name in lower case and the value of a line. The equals sign between them is
// optional, and a comment begins with #. The name is "" if the line sets nothing. Single quotes are
// removed from the value. Other quotes, which PostgreSQL refuses, remain. With an error, Parse returns
// the name if there is one.
func Parse(line string) (name, value string, err error) {
	rest := strings.Trim(line, blanks)
	end := strings.IndexAny(rest, blanks+"=#'")
	if end < 0 {
		end = len(rest)
	}
	name = strings.ToLower(rest[:end])
	rest, equals := strings.CutPrefix(strings.TrimLeft(rest[end:], blanks), "=")
	switch {
	case name == "" && !equals && (rest == "" || rest[0] == '#'):
		return "", "", nil
	case name == "":
		return "", "", errors.New("the value has no name before it")
	}
	value, rest, err = cutValue(strings.TrimLeft(rest, blanks))
	if err != nil {
		return name, "", fmt.Errorf("%s: %w", name, err)
	}
	if rest = strings.TrimLeft(rest, blanks); rest != "" && rest[0] != '#' {
		return name, "", fmt.Errorf("%s: unexpected text %q after the value; put a value with spaces in single quotes", name, rest)
	}
	return name, value, nil
}

// foreignQuotes matches text in quotes that PostgreSQL does not know.
var foreignQuotes = regexp.MustCompile(`^(?:"[^"]*"|[“”„‘’‚«»][^“”„‘’‚«»]*[“”‘’«»])`)

// cutValue splits s after its first value. A value is quoted, or ends at a blank or a #.
func cutValue(s string) (value, rest string, err error) {
	if quoted, is := strings.CutPrefix(s, "'"); is {
		return cutQuoted(quoted)
	}
	end := len(foreignQuotes.FindString(s))
	if n := strings.IndexAny(s[end:], blanks+"#"); n >= 0 {
		end += n
	} else {
		end = len(s)
	}
	if end == 0 {
		return "", "", errors.New("the value is missing; write '' for an empty value")
	}
	return s[:end], s[end:], nil
}

// cutQuoted reads up to the closing quote, by the rules of DeescapeQuotedString in
// PostgreSQL's guc-file.l. A quote is written twice or after a backslash. A backslash
// also precedes b, f, n, r, t and up to three octal digits.
func cutQuoted(s string) (value, rest string, err error) {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		switch {
		case s[i] == '\'' && strings.HasPrefix(s[i+1:], "'"):
			i++
			b.WriteByte('\'')
		case s[i] == '\'':
			return b.String(), s[i+1:], nil
		case s[i] == '\\' && i+1 < len(s):
			c, n := unescape(s[i+1:])
			b.WriteByte(c)
			i += n
		default:
			b.WriteByte(s[i])
		}
	}
	return "", "", errors.New("the value has no closing quote")
}

// unescape returns the character after a backslash, and the length of its escape.
func unescape(s string) (c byte, n int) {
	if at := strings.IndexByte("bfnrt", s[0]); at >= 0 {
		return "\b\f\n\r\t"[at], 1
	}
	for n < min(3, len(s)) && s[n] >= '0' && s[n] <= '7' {
		c = c<<3 + s[n] - '0'
		n++
	}
	if n > 0 {
		return c, n
	}
	return s[0], 1
}

// Quote returns value in single quotes. Line breaks are escaped, because a value must fit on one line.
func Quote(value string) string { return "'" + escaper.Replace(value) + "'" }

var escaper = strings.NewReplacer(`\`, `\\`, `'`, `''`, "\n", `\n`, "\r", `\r`)

// QuoteIfNeeded is like [Quote], but returns value itself if [Parse] needs no quotes to read it.
func QuoteIfNeeded(value string) string {
	if value != "" && !strings.ContainsAny(value, blanks+"#'\\\"“”„‘’‚«»") {
		return value
	}
	return Quote(value)
}
