package dsn

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// parseKeywords reads the form "host=h1,h2 user='a b'", by the rules of
// conninfo_parse in libpq's fe-connect.c. Errors quote keys, never values.
func (p *Parser) parseKeywords(s string) (Pairs, error) {
	all := Pairs{}
	after := ""
	for s = strings.TrimLeft(s, spaces); s != ""; s = strings.TrimLeft(s, spaces) {
		key, rest, ok := cutKeyword(s)
		if !ok && after == "" {
			return nil, errors.New("expected key=value, such as host=h1,h2 dbname=shop, or a URL helios://h1,h2/shop")
		}
		if !ok {
			return nil, fmt.Errorf("expected key=value after the value of %q; a value with spaces goes between single quotes", after)
		}
		if Secret(after) && !p.isKey(key) && !isCustom(key) {
			return nil, keyError(after, "an unknown key follows the value; a value with spaces goes between single quotes%s", p.didYouMean(key))
		}
		if err := cmp.Or(p.checkSeparators(key, rest), checkQuotes(key, rest)); err != nil {
			return nil, err
		}
		value, rest, ok := cutValue(strings.TrimLeft(rest, spaces))
		if !ok {
			return nil, keyError(key, "the value has no closing quote")
		}
		all.put(key, value)
		s, after = rest, key
	}
	return all, nil
}

// checkSeparators refuses two mistakes that libpq accepts. One is a missing value: libpq then
// takes the next parameter as the value. The other is a semicolon between parameters. The
// argument rest is the text after "key=".
func (p *Parser) checkSeparators(key, rest string) error {
	value := strings.TrimLeft(rest, spaces)
	if value != rest && p.startsWithPair(value) { // host=$UNSET port=5432
		return keyError(key, "the value is missing; is a variable not set? Write %s='' for an empty value", key)
	}
	bare, _ := cutBefore(value, spaces+"'")
	if slices.ContainsFunc(strings.Split(bare, ";")[1:], p.startsWithPair) {
		return keyError(key, "parameters are separated by spaces, not by semicolons; a value with a semicolon goes between single quotes")
	}
	return nil
}

// startsWithPair reports whether s starts with a known key and an equals sign.
func (p *Parser) startsWithPair(s string) bool {
	key, _, ok := cutKeyword(strings.TrimLeft(s, spaces))
	return ok && p.isKey(strings.ToLower(key))
}

// cutKeyword removes the keyword and the equals sign from the start of s.
func cutKeyword(s string) (key, rest string, ok bool) {
	key, rest, ok = strings.Cut(s, "=")
	key = strings.TrimRight(key, spaces)
	if !ok || key == "" || strings.ContainsAny(key, spaces) {
		return "", "", false
	}
	return key, rest, true
}

// cutValue removes a value from the start of s. The value is quoted or ends at the next space. A
// backslash escapes the character after it. ok is false if the closing quote is missing.
func cutValue(s string) (value, rest string, ok bool) {
	s, quoted := strings.CutPrefix(s, "'")
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		switch {
		case quoted && s[i] == '\'':
			return b.String(), s[i+1:], true
		case !quoted && strings.IndexByte(spaces, s[i]) >= 0:
			return b.String(), s[i:], true
		case s[i] == '\\':
			if i++; i == len(s) {
				continue // libpq drops a backslash at the very end
			}
		}
		b.WriteByte(s[i])
	}
	return b.String(), "", !quoted
}

// quoter escapes backslashes and quotes in a quoted value.
var quoter = strings.NewReplacer(`\`, `\\`, `'`, `\'`)

// QuoteValue returns value in the form that follows the equals sign of a keyword. It adds quotes
// only if the value needs them.
func QuoteValue(value string) string {
	if value != "" && !strings.ContainsAny(value, ` '\`) {
		return value
	}
	return "'" + quoter.Replace(value) + "'"
}

// FormatKeywords returns a connection string in the form of keywords.
func FormatKeywords(all []Pair) string {
	var b strings.Builder
	for i, pair := range all {
		if i > 0 {
			b.WriteByte(' ')
		}
		b.WriteString(pair.Key + "='" + quoter.Replace(pair.Value) + "'")
	}
	return b.String()
}
