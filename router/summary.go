package router

import (
	"slices"
	"strings"
)

// longestSummary is the maximum length of a summary in bytes.
const longestSummary = 255

// Summarize returns the commands in sql and the tables and procedures that they name, in the order of
// the text: "SELECT users", "INSERT orders SELECT baskets". This is db.query.summary in OpenTelemetry's
// conventions for databases. A summary contains no constants and no comments. It has at most 255
// bytes, and is "" if sql has no command.
func Summarize(sql string) string {
	return strings.Join(summarize(sql).words, " ")
}

// Outline returns the first command of the summary of sql in upper case, and its tables without their schemas: sorted, each once,
// and spelled as in the catalog. The queries of a WITH clause are no tables.
func Outline(sql string) (command string, tables []string) {
	s := summarize(sql)
	if len(s.words) == 0 {
		return "", nil
	}
	tables = slices.DeleteFunc(s.tables, func(name string) bool { return slices.Contains(s.queries, name) })
	slices.Sort(tables)
	return strings.ToUpper(s.words[0]), slices.Compact(tables)
}

func summarize(sql string) *summarizer {
	s := &summarizer{scan: scanner{src: sql}}
	if len(sql) <= maxSQL {
		s.next = s.scan.next()
		for s.token() {
		}
	}
	return s
}

// A summarizer writes the summary of a text.
type summarizer struct {
	scan            scanner
	words           []string // of the summary
	length          int      // of the words, each with a space
	tables, queries []string // the names after FROM and the like, and those that WITH defines
	last, cur, next token
	begun           bool // the statement has its first command
	with            bool // the statement begins with WITH
	expects         bool // the name of a table or procedure follows
	depth           int
	clauses         [maxDepth]clause // by depth of parentheses
}

// A clause is the state for one level of parentheses.
type clause struct {
	query  bool  // FROM names a table here, unlike in extract(year FROM t)
	inFrom bool  // a comma or USING is followed by another table
	named  token // the name after the last WITH or RECURSIVE, or after the last comma before the command
}

// advance moves to the next token.
func (s *summarizer) advance() {
	s.last, s.cur = s.cur, s.next
	s.next = s.scan.next()
}

func (s *summarizer) source(t token) string { return s.scan.src[t.start:t.end] }

// token reads the next token. It returns false at the end of the text or of the summary.
func (s *summarizer) token() bool {
	s.advance()
	switch s.cur.kind {
	case end, broken:
		return false
	case semicolon:
		s.begun, s.with, s.expects, s.depth, s.clauses[0] = false, false, false, 0, clause{}
	case open:
		if s.last.word == wordAs || equalsUpper(s.source(s.last), "MATERIALIZED") {
			s.queries = append(s.queries, catalogName(s.source(s.clauses[s.depth].named)))
		}
		if s.depth++; s.depth == maxDepth {
			return false
		}
		s.expects, s.clauses[s.depth] = false, clause{}
	case closing, closingOperand:
		s.expects, s.depth = false, max(s.depth-1, 0)
	case comma:
		s.expects = s.clauses[s.depth].inFrom
	case name, quoted, escapedName:
		if at := &s.clauses[s.depth]; (s.last.kind == comma && !at.query) || s.last.word == wordWith || s.last.word == wordRecursive {
			at.named = s.cur
		}
		switch {
		case s.last.kind == dot:
		case s.expects:
			return s.target()
		case s.cur.kind == name:
			return s.keyword()
		}
	}
	return true
}

// fillers are the keywords between a command and its table.
var fillers = []string{"TABLE", "ONLY", "LATERAL", "IF", "NOT", "EXISTS"}

// target adds the name that begins with cur, such as schema.table.
func (s *summarizer) target() bool {
	text := s.source(s.cur)
	if s.cur.kind == name && slices.ContainsFunc(fillers, func(f string) bool { return equalsUpper(text, f) }) {
		return true
	}
	s.expects = false
	for s.next.kind == dot {
		s.advance()
		if s.next.isName() {
			s.advance()
			text += "." + s.source(s.cur)
		}
	}
	s.tables = append(s.tables, catalogName(s.source(s.cur)))
	return s.add(text)
}

// keyword reads a name that is not the name of a table.
func (s *summarizer) keyword() bool {
	at, text := &s.clauses[s.depth], s.source(s.cur)
	switch {
	case s.cur.word == wordWith && !s.begun:
		s.with = true
	case s.isCommand():
		s.begun = true
		return s.command()
	case s.cur.word == wordTable && s.depth == 0:
		s.expects = true
		return s.add(text)
	case s.cur.word == wordFrom && s.last.word != wordDistinct: // IS DISTINCT FROM
		s.expects, at.inFrom = at.query, at.query
	case s.cur.word == wordInto, equalsUpper(text, "JOIN"), at.inFrom && equalsUpper(text, "USING"):
		s.expects = true
	case s.endsFrom():
		at.inFrom = false
	}
	return true
}

// isCommand reports whether cur is a command. UPDATE, for example, is none in FOR UPDATE.
func (s *summarizer) isCommand() bool {
	switch s.cur.word {
	case wordSelect:
		return s.next.word != wordOn && s.next.kind != comma // GRANT SELECT ON
	case wordInsert, wordMerge:
		return !s.begun || s.next.word == wordInto
	case wordDelete:
		return !s.begun || s.next.word == wordFrom
	case wordUpdate:
		return !s.begun || s.last.kind == open || s.last.kind == closing || s.last.word == wordExplain || s.last.word == wordAnalyze
	default:
		return !s.begun && !s.with && s.depth == 0
	}
}

// command adds the command cur.
func (s *summarizer) command() bool {
	at := &s.clauses[s.depth]
	switch s.cur.word {
	case wordSelect, wordDelete:
		*at = clause{query: true}
	case wordUpdate:
		*at, s.expects = clause{query: true}, true
	case wordMerge:
		*at = clause{inFrom: true}
	case wordCall, wordCopy, wordLock, wordTable, wordTruncate:
		s.expects = true
	}
	return s.add(s.source(s.cur))
}

// endsFrom reports whether cur ends the list of tables after FROM.
func (s *summarizer) endsFrom() bool {
	switch s.cur.word {
	case wordFetch, wordFor, wordGroup, wordLimit, wordOffset, wordOrder, wordSet, wordSetOperation:
		return true
	case listWord:
		text := s.source(s.cur)
		return slices.ContainsFunc([]string{"WHERE", "HAVING", "WINDOW", "RETURNING", "WHEN"}, func(w string) bool { return equalsUpper(text, w) })
	default:
		return false
	}
}

// add adds a command or a name. It returns false if there is no room for it.
func (s *summarizer) add(text string) bool {
	s.length += len(text) + len(" ")
	if s.length > longestSummary+len(" ") {
		return false
	}
	s.words = append(s.words, text)
	return true
}
