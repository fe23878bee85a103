package dsn

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// typographic are the quotes that word processors and chat programs put in place of plain ones.
const typographic = "“”„‟‘’‚‛«»‹›＂＇"

// pastings are texts that are often copied together with a connection string, or instead of it. None of them
// is a valid connection string. The errors quote nothing, because any part may be a password.
var pastings = []struct {
	pattern *regexp.Regexp
	problem string
}{
	{regexp.MustCompile(`^[` + typographic + `]`), "the connection string is in typographic quotes, as from a word processor or a chat: remove them"},
	{regexp.MustCompile("^[`<]"), "the connection string is in backquotes or angle brackets: remove them"},
	{regexp.MustCompile(`^(?s:.{0,3})\x00(?s:.)\x00`), "the connection string is in UTF-16: save it as UTF-8"},
	{
		regexp.MustCompile(`^([$%>#]\s+)?(sudo\s+(-\w+\s+\w+\s+)?)?([A-Z_]+=\S*\s+)*((\w:)?[^\s=:]*[/\\])?(psql|pgcli|pg_dump|pg_restore|pgbench)(\.exe)?([\s\x{a0}]+[^\s=]|$)`),
		"the connection string begins with a command such as psql: remove the command, and give options such as -h as keys, such as host=",
	},
	{
		regexp.MustCompile(`^(\$\{?\w+\}?|\$\(\w+\)|%\w+%|\$?\{\{[^{}]*\}\})\s*$`),
		"the connection string is the name of a variable that was not replaced by its value",
	},
	{regexp.MustCompile(`^(?i:jdbc|r2dbc):`), "the connection string begins with jdbc: or r2dbc:, as for Java: remove this prefix"},
	{regexp.MustCompile(`^postgres(ql)?\+\w+://`), "the scheme of the URL names a driver after a plus sign, as for SQLAlchemy: write postgresql://"},
}

// assignment matches a line of an .env file, a shell script or a YAML file whose value is a connection string.
var assignment = regexp.MustCompile(`^(?:(?:export|set|ENV|-)\s+|\$env:)?([\w.-]+)\s*(?:=|:\s)\s*["'` + typographic +
	`]?(?:(?:jdbc:)?(?:helios|postgres)[\w+-]*://\S*\s*$|(?:host|user|dbname|port|service)=)`)

// checkPasted returns an error if text is a connection string with something around it.
func (p *Parser) checkPasted(text string) error {
	for _, pasting := range pastings {
		if pasting.pattern.MatchString(text) {
			return errors.New(pasting.problem)
		}
	}
	// The value of a custom parameter may be a connection string, but then other parameters follow.
	if m := assignment.FindStringSubmatch(text); m != nil && !p.isKey(m[1]) && (!isCustom(m[1]) || !strings.HasSuffix(m[0], "=")) {
		what := "URL"
		if strings.HasSuffix(m[0], "=") {
			what = "connection string"
		}
		return keyError(m[1], "unknown key; pass the %s alone, without %s= in front", what, m[1])
	}
	if scheme, _, isURL := cutScheme(text); isURL && slices.Contains(schemes, scheme) {
		if last, _ := utf8.DecodeLastRuneInString(text); strings.ContainsRune(typographic, last) {
			return errors.New("the URL ends with a typographic quote: remove it, or percent-encode it if it belongs to a value")
		}
	}
	return nil
}

// checkQuotes refuses a value in typographic quotes, which libpq would take for a part of the value.
// rest is the text after "key=".
func checkQuotes(key, rest string) error {
	rest = strings.TrimLeft(rest, spaces)
	if first, size := utf8.DecodeRuneInString(rest); strings.ContainsRune(typographic, first) && strings.ContainsAny(rest[size:], typographic) {
		return keyError(key, "the value is in typographic quotes: use plain single quotes, also around typographic ones that belong to the value")
	}
	return nil
}
