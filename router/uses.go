package router

import (
	"cmp"
	"slices"
	"strings"
)

// A Reference is a name in an SQL text, in the form of PostgreSQL's catalog.
type Reference struct {
	Name
	Schema string // "" if the search_path decides
}

// A Use is a place where a text may name a relation, a type, a function or an operator.
type Use struct {
	Reference
	Target bool   // whether it is the target of INSERT, UPDATE, DELETE or MERGE
	Events Events // what the text may do to the rows of a target; 0 for other names
}

// Events is a set of the ways to change a row. It decides which triggers and actions of foreign keys run.
type Events uint8

// The events.
const (
	Inserts Events = 1 << iota
	Deletes
	Updates

	allEvents = Inserts | Deletes | Updates
)

// Uses returns the names that the body of a function in SQL or PL/pgSQL uses. Some may be those of columns
// or variables. If the body has a command whose effects do not follow from these names, such as EXECUTE,
// Uses also returns this command.
func Uses(body string) (uses []Use, opaque string) {
	r := useReader{src: body}
	r.read()
	return r.uses, r.opaque
}

// A useReader finds all names in a text that may mean objects of the database. In doubt it takes a name.
type useReader struct {
	src  string
	scan scanner
	uses []Use
	seen map[Use]bool

	before, prev, cur, next token
	frames                  []frame // with the flags inFrom, inCast and inColumns
	target                  Events  // not 0 if the next name is a target
	declares                bool    // whether cur is among the declarations of a block in PL/pgSQL
	first                   word    // of the current statement; noWord before it

	tokens    int    // number of tokens, without semicolons
	opaque    string // the first command with unknown effects
	other     bool   // there is a statement that is neither a query nor a modification
	queries   bool   // there is a query at the top, or a lock on rows
	returning bool
	looks     bool // the text has more than INSERT … VALUES, so that it may return rows of others
}

func (r *useReader) advance() {
	r.before, r.prev, r.cur, r.next = r.prev, r.cur, r.next, r.scan.next()
}

func (r *useReader) text(t token) string { return r.src[t.start:t.end] }

// is reports whether t is one of the keywords, which are in upper case.
func (r *useReader) is(t token, keywords ...string) bool {
	return t.kind == name && slices.ContainsFunc(keywords, func(k string) bool { return equalsUpper(r.text(t), k) })
}

func (r *useReader) frame() *frame { return &r.frames[len(r.frames)-1] }

func (r *useReader) add(kind NameKind, schema, text string, events Events) {
	use := Use{Reference{Name{kind, text}, schema}, events != 0, events}
	if r.seen == nil {
		r.seen = map[Use]bool{}
	}
	if !r.seen[use] {
		r.seen[use] = true
		r.uses = append(r.uses, use)
	}
}

// alsoDoes adds events to the earlier targets that have one of the events in of.
func (r *useReader) alsoDoes(of, events Events) {
	for _, use := range r.uses {
		if use.Events&of != 0 {
			r.add(RelationName, use.Schema, use.Text, events)
		}
	}
}

func (r *useReader) read() {
	r.scan, r.frames = scanner{src: r.src}, make([]frame, 1, 8)
	r.advance()
	for r.advance(); r.cur.kind != end; r.advance() {
		if r.cur.kind != semicolon {
			r.tokens++
		}
		switch r.cur.kind {
		case semicolon:
			*r.frame(), r.first = 0, noWord
		case open:
			r.push()
		case closing:
			r.frames = r.frames[:max(len(r.frames)-1, 1)]
		case operator:
			r.add(OperatorName, "", strings.ReplaceAll(operatorName(r.text(r.cur)), "!=", "<>"), 0)
		case name, quoted, escapedName:
			r.name()
		}
	}
	if r.scan.unterminated {
		r.opaque = "an unterminated quote"
	}
}

func (r *useReader) push() {
	var f frame
	switch {
	case r.is(r.prev, "CAST"):
		f = inCast
	case r.beginsRelation(r.prev), r.is(r.prev, "LATERAL"):
		f = inFrom // FROM ((a JOIN b ON x) JOIN c ON y)
	case *r.frame()&(inFrom|inColumns) != 0:
		f = inColumns
	}
	r.frames = append(r.frames, f)
}

// beginsRelation reports whether a relation may follow the token.
func (r *useReader) beginsRelation(t token) bool {
	return ((t.kind == comma || t.kind == open) && *r.frame()&inFrom != 0) || r.is(t, "FROM", "JOIN", "TABLE", "ONLY", "USING")
}

// beginsType reports whether cur may begin the type of a column in a column definition list, that of the result
// of a JSON function, or that of a variable.
func (r *useReader) beginsType() bool {
	switch {
	case r.declares:
		return r.prev.isName()
	case r.is(r.prev, "RETURNING"):
		return len(r.frames) > 1
	default:
		afterColumnName := *r.frame()&inColumns != 0 && r.prev.isName() && r.cur.word < listWord
		return afterColumnName && (r.before.kind == open || r.before.kind == comma || r.is(r.before, "COLUMNS"))
	}
}

// name handles a name with all its parts.
func (r *useReader) name() {
	lead, schema, inOperator := r.prev, "", r.before.word == wordOperator && r.prev.kind == open
	isType, outer := r.beginsType(), ""
	for r.next.kind == dot {
		outer, schema = schema, r.identifier()
		r.advance()
		if r.next.kind == operator && inOperator {
			r.add(OperatorName, schema, r.text(r.next), 0)
		}
		if !r.next.isName() {
			return
		}
		r.advance()
	}
	bare := schema == "" && r.cur.kind == name && lead.kind != dot
	if schema != "" {
		r.cur.word = noWord
	}
	switch w := r.cur.word; {
	case r.target != 0 && (!bare || !r.is(r.cur, "ONLY")):
		r.add(RelationName, schema, r.identifier(), r.target)
		r.target = 0
		return
	case lead.kind == cast, lead.word == wordAs && *r.frame()&inCast != 0:
		r.add(RelationName, schema, r.identifier(), 0)
	case lead.kind == dot && r.next.kind != open: // (x).f may mean f(x)
		r.add(FunctionName, "", r.identifier(), 0)
	case r.next.kind == open:
		if !bare || w < listWord {
			r.call(schema)
		}
	case r.beginsRelation(lead) && (!bare || !r.is(r.cur, "SELECT", "WITH", "TABLE", "ONLY", "LATERAL")):
		r.add(RelationName, schema, r.identifier(), 0)
	case r.declares && schema != "" && r.text(r.next) == "%" && r.is(r.afterNext(), "TYPE"): // table.column%TYPE
		r.add(RelationName, outer, schema, 0)
	case isType, r.next.isText(r.src) && (!bare || w < listWord): // the type of a constant stands before it
		r.add(RelationName, schema, r.identifier(), 0)
	}
	if (schema != "" && r.next.kind != open) || r.namesLocker() {
		r.add(AttributeName, "", r.identifier(), 0)
	}
	if bare {
		r.keyword()
	}
}

// namesLocker reports whether cur may be the system column xmax. It changes with a lock on the row, which is no write of its table.
func (r *useReader) namesLocker() bool { return r.is(r.cur, "XMAX") || r.text(r.cur) == `"xmax"` }

// call handles the name of a function.
func (r *useReader) call(schema string) {
	switch {
	case !r.readsOwnSetting(schema):
		r.add(FunctionName, schema, r.identifier(), 0)
	case schema == "": // this kind of name means only functions of the application
		r.add(AttributeName, "", r.identifier(), 0)
	}
}

// afterNext returns the token after next.
func (r *useReader) afterNext() token {
	ahead := r.scan
	return ahead.next()
}

// identifier returns cur in the form of the catalog.
func (r *useReader) identifier() string {
	if r.cur.kind == escapedName {
		r.opaque = "an identifier with Unicode escapes"
	}
	return catalogName(r.text(r.cur))
}

// readsOwnSetting reports whether cur begins a call such as current_setting('app.tenant'). Settings with a
// dot in their name belong to the application, and are the same on all nodes.
func (r *useReader) readsOwnSetting(schema string) bool {
	if (schema != "" && schema != "pg_catalog") || !r.is(r.cur, "CURRENT_SETTING") {
		return false
	}
	arguments := r.scan // its position is after the parenthesis
	first := arguments.next()
	return first.isText(r.src) && strings.Contains(r.text(first), ".")
}

// keyword handles a word without quotes and schema. The words that end a FROM clause are reserved, so none
// of them can be an alias there.
func (r *useReader) keyword() {
	w := r.cur.word
	r.command()
	r.declares = w == wordDeclare || (r.declares && w != wordBegin)
	for _, k := range keywordOperators {
		if r.is(r.cur, k.keywords...) {
			for _, operator := range k.operators {
				r.add(OperatorName, "", operator, 0)
			}
		}
	}
	switch {
	case w == wordFrom, r.is(r.cur, "JOIN", "USING"):
		*r.frame() |= inFrom
		r.expect(Deletes, w == wordFrom && r.prev.word == wordDelete)
	case w == wordInto && r.prev.word == wordMerge:
		r.target = allEvents
	case w == wordInto:
		r.expect(Inserts, r.prev.word == wordInsert)
		r.other = r.other || r.target == 0 // SELECT INTO
	case (w == wordUpdate || w == wordShare) && (r.prev.word == wordFor || r.prev.word == wordKey):
		r.queries = true
		r.expect(Updates, w == wordUpdate && r.prev.word == wordFor && r.next.isName() && !r.is(r.next, afterLock...)) // OPEN c FOR UPDATE t SET …
	case w == wordUpdate && r.next.word == wordSet && r.is(r.prev, "DO"): // ON CONFLICT
		r.alsoDoes(Inserts, Updates)
	case w == wordUpdate:
		r.expect(Updates, r.next.word != wordSet || !r.is(r.prev, "THEN"))
	case r.prev.word == wordFor && r.is(r.cur, "PORTION"): // it inserts the rest of each period
		r.alsoDoes(allEvents, allEvents)
	case w == wordConflict: // it is not reserved
		r.looks = true
	case w == wordSelect, w == wordTable:
		*r.frame() &^= inFrom | inColumns
		r.looks = true
	case slices.Contains([]word{wordWhere, wordGroup, wordOrder, wordLimit, wordOffset, wordFetch, wordSetOperation}, w):
		*r.frame() &^= inFrom
	case r.is(r.cur, "RETURNING"):
		*r.frame() &^= inFrom
		r.returning = true
	}
}

// expect notes whether the next name is a target.
func (r *useReader) expect(events Events, isTarget bool) {
	r.target = 0
	if isTarget {
		r.target = events
	}
}

// afterLock are the words that may follow FOR UPDATE as a locking clause, in SQL and PL/pgSQL.
var afterLock = []string{"OF", "NOWAIT", "SKIP", "FOR", "LIMIT", "OFFSET", "FETCH", "INTO", "LOOP", "ON", "RETURNING"}

// keywordOperators has the operators that the parser looks up by name for a keyword (gram.y, parse_expr.c).
var keywordOperators = []struct{ keywords, operators []string }{
	{[]string{"IN", "CASE", "NULLIF", "DISTINCT", "USING", "NATURAL"}, []string{"=", "<>"}},
	{[]string{"BETWEEN"}, []string{"<", "<=", ">", ">="}},
	{[]string{"LIKE", "ILIKE", "SIMILAR"}, []string{"~~", "!~~", "~~*", "!~~*", "~", "!~"}},
}

// command notes what cur means at the beginning of a statement, in SQL or in PL/pgSQL.
func (r *useReader) command() {
	w := r.cur.word
	if r.first == noWord {
		r.first = max(w, plainWord)
		r.queries = r.queries || rules[w].class == Read
		r.other = r.other || !rules[w].query || rules[w].class > Write
		r.looks = r.looks || w != wordInsert
	}
	begins := r.prev.kind == end || r.prev.kind == semicolon || r.is(r.prev, "BEGIN", "THEN", "ELSE", "LOOP")
	switch w {
	case wordBegin, wordEnd, wordDeclare, wordFetch, wordMove, wordClose, wordNotify: // PL/pgSQL's own, or without effect on tables
	case wordExecute:
		r.opaque = cmp.Or(r.opaque, "EXECUTE")
	default:
		if rule := rules[w]; begins && rule.verb != "" && (!rule.query || rule.class > Write) {
			r.opaque = cmp.Or(r.opaque, rule.verb)
		}
	}
}
