package router

import (
	"iter"
	"strings"
)

// kind is the kind of a token. The classifier needs fewer kinds than a parser: all constants have
// one kind, and so do all operators.
type kind uint8

const (
	end         kind = iota
	name             // identifier or keyword without quotes
	quoted           // "identifier"
	escapedName      // U&"identifier", which may contain escapes
	constant         // string, number, bit string or parameter
	operator         // one operator, := or ..
	cast             // ::
	dot
	comma
	semicolon
	open           // (
	closing        // )
	closingOperand // ) before an operand, as in DISTINCT ON (a) b
	bracket        // [ or ]
	broken         // not a PostgreSQL token: the server will refuse the text
)

// A token is a part of the text. It contains positions instead of strings, so that scanning does
// not allocate.
type token struct {
	kind       kind
	word       word // keyword, for kind name
	start, end int32
}

// isName reports whether t can be part of the name of a table or function.
func (t token) isName() bool { return t.kind >= name && t.kind <= escapedName }

// isIdentifier reports whether t is a name and not a keyword.
func (t token) isIdentifier() bool { return t.isName() && t.word == noWord }

// isText reports whether t is a string constant of src.
func (t token) isText(src string) bool {
	return t.kind == constant && (src[t.end-1] == '\'' || src[t.end-1] == '$')
}

// byteClass is the class of a byte. It determines which kind of token can begin with the byte.
type byteClass uint8

const (
	classOther byteClass = iota
	classSpace
	classLetter // begins an identifier; includes all bytes above ASCII
	classDigit
	classOperator
	classSelf // a token of one byte: , ; ( ) [ ]
	classDot
	classColon
	classQuote
	classDoubleQuote
	classDollar
	classEnd // the end of the text
)

var (
	classes = byteClasses()
	inName  = nameBytes() // bytes that may follow the first byte of an identifier
)

func byteClasses() (t [256]byteClass) {
	set := func(class byteClass, bytes string) {
		for i := range len(bytes) {
			t[bytes[i]] = class
		}
	}
	set(classSpace, " \t\n\r\f\v")
	set(classDigit, "0123456789")
	set(classOperator, "~!@#^&|`?+-*/%<>=") // op_chars in parser/scan.l
	set(classSelf, ",;()[]")
	set(classDot, ".")
	set(classColon, ":")
	set(classQuote, "'")
	set(classDoubleQuote, `"`)
	set(classDollar, "$")
	for b := range t {
		if b >= 0x80 || b == '_' || ('a' <= b|0x20 && b|0x20 <= 'z') {
			t[b] = classLetter
		}
	}
	return t
}

func nameBytes() (t [256]bool) {
	for b, class := range classes {
		t[b] = class == classLetter || class == classDigit || class == classDollar
	}
	return t
}

// A scanner splits a text into tokens, like PostgreSQL's parser/scan.l with
// standard_conforming_strings on. A scanner with only src set is ready for use.
type scanner struct {
	src string
	pos int
	// unterminated is set when the text ends inside a comment or a quote.
	unterminated bool
}

// next returns the next token. After the last one it always returns the kind end.
func (s *scanner) next() (t token) {
	class := classEnd
	src, pos := s.src, s.pos
	for ; pos < len(src); pos++ {
		if class = classes[src[pos]]; class != classSpace {
			break
		}
	}
	s.pos = pos
	if class == classOperator { // it may also begin a comment
		class = s.skipComments()
	}
	t.start = int32(s.pos) // Classify limits the length
	switch class {
	case classEnd, classSpace:
		return token{}
	case classLetter:
		t.kind, t.word = s.scanName()
	case classSelf:
		t.kind = selfKind(src[s.pos])
		s.pos++
	case classDigit:
		t.kind = s.scanNumber()
	case classOperator:
		t.kind = s.scanOperator()
	case classQuote:
		t.kind = s.scanQuoted('\'', constant)
	case classDoubleQuote:
		t.kind = s.scanQuoted('"', quoted)
	case classDot:
		t.kind = s.scanDot()
	case classColon:
		t.kind = s.scanColon()
	case classDollar:
		t.kind = s.scanDollar()
	default:
		s.pos++
		t.kind = broken
	}
	t.end = int32(s.pos) // Classify limits the length
	return t
}

// pieces yields the names, the operators and the other single bytes of a text with their offsets, without white space. Quotes and
// comments have no meaning here, because the text in quotes may be SQL that a function or a DO block executes.
func pieces(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for s := (scanner{src: text}); s.pos < len(text); {
			start, class := s.pos, classes[s.at(0)]
			for s.pos++; (class == classLetter && inName[s.at(0)]) || (class == classOperator && classes[s.at(0)] == class); {
				s.pos++
			}
			if class != classSpace && !yield(start, text[start:s.pos]) {
				return
			}
		}
	}
}

// skipComments moves to the next byte that is neither white space nor part of a comment, and
// returns its class.
func (s *scanner) skipComments() byteClass {
	for s.skipComment() {
		for classes[s.at(0)] == classSpace {
			s.pos++
		}
	}
	if s.pos >= len(s.src) {
		return classEnd
	}
	return classes[s.src[s.pos]]
}

// skipComment skips the comment at the current position. It returns false if there is none.
func (s *scanner) skipComment() bool {
	switch b := s.at(0); {
	case b == '-' && s.at(1) == '-':
		s.skipLine()
	case b == '/' && s.at(1) == '*':
		s.skipBlock()
	default:
		return false
	}
	return true
}

// at returns the byte n places ahead; 0 after the end of the text.
func (s *scanner) at(n int) byte {
	if s.pos+n < len(s.src) {
		return s.src[s.pos+n]
	}
	return 0
}

// skipLine moves to the end of a -- comment.
func (s *scanner) skipLine() {
	n := strings.IndexAny(s.src[s.pos:], "\n\r")
	if n < 0 {
		n = len(s.src) - s.pos
	}
	s.pos += n
}

// skipBlock skips a /* comment. These comments can be nested.
func (s *scanner) skipBlock() {
	s.pos += 2
	for depth := 1; depth > 0; {
		switch {
		case s.pos >= len(s.src):
			s.unterminated = true
			return
		case s.src[s.pos] == '*' && s.at(1) == '/':
			depth--
			s.pos += 2
		case s.src[s.pos] == '/' && s.at(1) == '*':
			depth++
			s.pos += 2
		default:
			s.pos++
		}
	}
}

// scanName scans a token that begins with a letter: an identifier, a keyword, or a quoted string
// with a prefix, such as an E string or U&"".
func (s *scanner) scanName() (kind, word) {
	src, start := s.src, s.pos
	pos := start + 1
	for pos < len(src) && inName[src[pos]] {
		pos++
	}
	s.pos = pos
	if pos-start == 1 && pos < len(src) {
		if k, ok := s.scanPrefixed(src[start]); ok {
			return k, noWord
		}
	}
	return name, lookupWord(src, start, pos)
}

// scanPrefixed scans a quoted string after its prefix. It returns false if no quoted string follows
// the prefix.
func (s *scanner) scanPrefixed(prefix byte) (kind, bool) {
	switch quote := s.at(0); {
	case quote == '\'':
		switch prefix | 0x20 {
		case 'e':
			return s.scanEscaped(), true
		case 'b', 'x', 'n':
			return s.scanQuoted('\'', constant), true
		}
	case quote == '&' && prefix|0x20 == 'u':
		switch s.at(1) {
		case '\'':
			s.pos++
			return s.scanQuoted('\'', constant), true
		case '"':
			s.pos++
			return s.scanQuoted('"', escapedName), true
		}
	}
	return 0, false
}

// scanQuoted scans a string in which only a doubled quote is special. A string that is continued
// on the next line becomes two tokens, which makes no difference for the classifier.
func (s *scanner) scanQuoted(quote byte, k kind) kind {
	src, pos := s.src, s.pos+1
	for pos < len(src) {
		if src[pos] != quote {
			pos++
			continue
		}
		if pos++; pos >= len(src) || src[pos] != quote {
			s.pos = pos
			return k
		}
		pos++
	}
	return s.cutShort()
}

// cutShort handles a text that ends inside a token.
func (s *scanner) cutShort() kind {
	s.pos = len(s.src)
	s.unterminated = true
	return broken
}

// scanEscaped scans an E string from its quote on. If the string is continued on the next line,
// backslashes are special there too.
func (s *scanner) scanEscaped() kind {
	for s.pos++; s.pos < len(s.src); {
		switch s.src[s.pos] {
		case '\\':
			s.pos = min(s.pos+2, len(s.src))
		case '\'':
			s.pos++
			if s.at(0) != '\'' && !s.skipToContinuation() {
				return constant
			}
			s.pos++
		default:
			s.pos++
		}
	}
	return s.cutShort()
}

// skipToContinuation moves to the quote of the next part of a string. Between the parts there may
// be white space and -- comments, with at least one line break. If there is no next part, the
// position does not change.
func (s *scanner) skipToContinuation() bool {
	start, broke := s.pos, false
	for s.pos < len(s.src) {
		switch b := s.src[s.pos]; {
		case b == '\n' || b == '\r':
			broke = true
			s.pos++
		case classes[b] == classSpace:
			s.pos++
		case b == '-' && s.at(1) == '-':
			s.skipLine()
		default:
			if b == '\'' && broke {
				return true
			}
			s.pos = start
			return false
		}
	}
	s.pos = start
	return false
}

// scanNumber stops before letters. PostgreSQL up to version 14 reads 1for as 1 FOR. Later
// versions refuse it.
func (s *scanner) scanNumber() kind {
	if s.at(0) == '0' && s.skipNonDecimal() {
		return constant
	}
	s.skipDigits()
	if s.at(0) == '.' {
		s.pos++
		s.skipDigits()
	}
	if s.at(0)|0x20 == 'e' {
		sign := 0
		if c := s.at(1); c == '+' || c == '-' {
			sign = 1
		}
		if classes[s.at(1+sign)] == classDigit {
			s.pos += 1 + sign
			s.skipDigits()
		}
	}
	return constant
}

// skipDigits skips decimal digits. From PostgreSQL 16 on, single underscores may stand between them.
func (s *scanner) skipDigits() {
	for start := s.pos; classes[s.at(0)] == classDigit || (s.at(0) == '_' && s.pos > start && classes[s.at(1)] == classDigit); {
		s.pos++
	}
}

// skipNonDecimal skips an integer such as 0x1F, 0o17 or 0b_10, which PostgreSQL 16 has added (hexinteger in
// parser/scan.l). It returns false if there is none.
func (s *scanner) skipNonDecimal() bool {
	var digits string
	switch s.at(1) | 0x20 {
	case 'x':
		digits = "0123456789abcdefABCDEF_"
	case 'o':
		digits = "01234567_"
	case 'b':
		digits = "01_"
	default:
		return false
	}
	rest := strings.TrimLeft(s.src[s.pos+2:], digits)
	if len(rest) == len(s.src)-s.pos-2 {
		return false
	}
	s.pos = len(s.src) - len(rest)
	return true
}

// scanOperator scans operator characters up to the next comment.
func (s *scanner) scanOperator() kind {
	for s.pos++; classes[s.at(0)] == classOperator; s.pos++ {
		if b, after := s.at(0), s.at(1); (b == '-' && after == '-') || (b == '/' && after == '*') {
			break
		}
	}
	return operator
}

func (s *scanner) scanDot() kind {
	if classes[s.at(1)] == classDigit {
		return s.scanNumber()
	}
	s.pos++
	if s.at(0) == '.' {
		s.pos++
		return operator
	}
	return dot
}

func (s *scanner) scanColon() kind {
	s.pos++
	switch s.at(0) {
	case ':':
		s.pos++
		return cast
	case '=':
		s.pos++
	}
	return operator
}

// scanDollar scans a parameter such as $1, or a string such as $tag$text$tag$.
func (s *scanner) scanDollar() kind {
	if classes[s.at(1)] == classDigit {
		for s.pos++; classes[s.at(0)] == classDigit; {
			s.pos++
		}
		return constant
	}
	n := 1
	for (n == 1 && classes[s.at(n)] == classLetter) ||
		(n > 1 && (classes[s.at(n)] == classLetter || classes[s.at(n)] == classDigit)) {
		n++
	}
	if s.at(n) != '$' {
		s.pos++
		return broken
	}
	tag := s.src[s.pos : s.pos+n+1]
	s.pos += len(tag)
	length := strings.Index(s.src[s.pos:], tag)
	if length < 0 {
		return s.cutShort()
	}
	s.pos += length + len(tag)
	return constant
}

func selfKind(b byte) kind {
	switch b {
	case ',':
		return comma
	case ';':
		return semicolon
	case '(':
		return open
	case ')':
		return closing
	default:
		return bracket
	}
}
