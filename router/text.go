package router

import (
	"hash/maphash"
	"iter"
	"strconv"
	"strings"
)

// Split yields the statements in sql, without the semicolons that separate them. A statement keeps
// the comments in front of it. Semicolons in strings, comments, parentheses and the bodies of SQL
// functions separate nothing.
func Split(sql string) iter.Seq[string] {
	return func(yield func(string) bool) {
		if len(sql) > maxSQL {
			yield(sql)
			return
		}
		c := classifier{scan: scanner{src: sql}, s: &Statement{}}
		c.next = c.scan.next()
		for start, more := 0, true; more; {
			more = c.statement()
			stop := len(sql)
			if more {
				stop = int(c.cur.start)
			}
			if c.index >= 0 && !yield(strings.TrimSpace(sql[start:stop])) {
				return
			}
			start = int(c.cur.end)
		}
	}
}

// Normalize replaces the constants and parameters in sql by $1, $2 and so on. It removes comments,
// and reduces white space to one space. Statements that differ only in these points become equal,
// as in pg_stat_statements. Lists of constants after IN and ARRAY become ($1, ...), however long
// they are. The result contains no string constant of sql, and so no password.
func Normalize(sql string) string {
	if len(sql) > maxSQL {
		return "…"
	}
	n := normalizer{scan: scanner{src: sql}}
	for n.token() {
	}
	return n.text.String()
}

// A normalizer writes the normal form of a text.
type normalizer struct {
	scan      scanner
	text      strings.Builder
	constants int   // number of constants in the normal form
	last      token // the token that was written last
}

// token writes the next token. It returns false at the end of the text.
func (n *normalizer) token() bool {
	last, t := n.last, n.scan.next()
	if t.kind == end {
		return false
	}
	joins := t.kind == constant && (last.isName() || last.kind == constant || last.kind == broken) // a$1 would be a name
	if last.kind != end && (t.start > last.end || joins) {
		n.text.WriteByte(' ')
	}
	n.last = t
	switch source := n.scan.src[t.start:t.end]; {
	case n.scan.unterminated:
		n.text.WriteString("…")
		return false
	case t.kind == constant:
		n.constant()
	default:
		n.text.WriteString(source)
		inList := t.kind == open && last.kind == name && strings.EqualFold(n.scan.src[last.start:last.end], "in")
		if (inList || source == "[") && n.skipList() {
			n.constant()
			n.text.WriteString(", ...")
		}
	}
	return true
}

// constant writes the placeholder for a constant.
func (n *normalizer) constant() {
	n.constants++
	n.text.WriteByte('$')
	n.text.WriteString(strconv.Itoa(n.constants))
}

// skipList skips a list of at least two constants, up to the parenthesis or bracket that ends it.
// It returns false if something else follows.
func (n *normalizer) skipList() bool {
	list := n.scan
	for length := 1; ; length++ {
		if list.next().kind != constant {
			return false
		}
		switch t := list.next(); {
		case t.kind == comma:
		case length > 1 && (t.kind == closing || t.kind == bracket):
			n.scan.pos = int(t.start)
			n.last.end = t.start
			return true
		default:
			return false
		}
	}
}

var fingerprintSeed = maphash.MakeSeed()

// Fingerprint returns a hash of the text without its comments and white space. It is the same only within one process.
func (s *Statement) Fingerprint() uint64 {
	if s.digest.Load() == 0 {
		var h maphash.Hash
		h.SetSeed(fingerprintSeed)
		for t := range s.tokens() {
			h.WriteString(s.SQL[t.start:t.end])
			h.WriteByte(' ')
		}
		s.digest.Store(h.Sum64())
	}
	return s.digest.Load()
}

// FirstWord returns the name, keyword or parameter with which sql begins, or the name in quotes. If it begins with something else, the result
// is its first byte.
func FirstWord(sql string) string {
	scan := scanner{src: sql[:min(len(sql), maxSQL)]}
	if t := scan.next(); t.start == 0 && (t.isName() || strings.HasPrefix(sql, "$")) {
		return sql[:t.end]
	}
	return sql[:min(len(sql), 1)]
}
