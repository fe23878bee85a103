package sqlshape

import (
	"slices"
	"strings"
)

// A token is a word, a quoted name, a constant or a sign. Its text is "" after the end.
type token struct {
	text   string
	spaced bool // a space precedes it
}

// is reports whether t is one of the texts, in any case.
func (t token) is(texts ...string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return len(text) == len(t.text) && strings.EqualFold(text, t.text) })
}

// at returns tokens[i], or the zero token if there is none.
func at(tokens []token, i int) token {
	if i < 0 || i >= len(tokens) {
		return token{}
	}
	return tokens[i]
}

// A reader divides a result of router.Normalize into tokens. That text has no strings and no comments.
type reader struct {
	next  token
	rest  string // the text after next
	depth int    // lists that are open
}

// take returns the next token, and moves on.
func (r *reader) take() token {
	t := r.next
	r.advance()
	return t
}

// advance moves the first token of r.rest to r.next.
func (r *reader) advance() {
	text, spaced := strings.CutPrefix(r.rest, " ")
	n := tokenLength(text)
	r.next, r.rest = token{text: text[:n], spaced: spaced}, text[n:]
	if n > 1 && text[0] == '$' {
		r.next.text = constant
	}
}

// tokenLength returns the length of the first token in text.
func tokenLength(text string) int {
	n := 1
	switch {
	case text == "":
		return 0
	case text[0] == '"':
		for n = 0; n < len(text) && text[n] == '"'; { // a doubled quote continues the name
			n += 2 + strings.IndexByte(text[n+1:], '"')
		}
	case text[0] == '$':
		for n < len(text) && isDigit(text[n]) {
			n++
		}
	case isLetter(text[0]):
		for n < len(text) && (isLetter(text[n]) || isDigit(text[n]) || text[n] == '$') {
			n++
		}
	}
	return n
}

func isDigit(b byte) bool  { return '0' <= b && b <= '9' }
func isLetter(b byte) bool { return b >= 0x80 || b == '_' || ('a' <= b|0x20 && b|0x20 <= 'z') }
