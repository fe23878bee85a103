package router

import "strings"

const (
	// maxSQL is the maximum length in bytes of a text that PostgreSQL accepts.
	maxSQL = 1 << 30
	// maxDepth is the maximum depth of parentheses that the classifier handles. Statements with
	// deeper ones go to the primary.
	maxDepth = 64
	// maxLookahead is the maximum number of tokens that are read ahead.
	maxLookahead = 100
	// maxFunctions is the maximum number of functions in Statement.Functions.
	maxFunctions = 8
)

// Classify reads sql once and returns its classification. A text that is not certainly a pure
// read goes to the primary. Every text is accepted, valid or not.
//
// Three things cannot be seen in a text, and do not prevent a Read: user-defined operators and
// casts, functions in views, and functions called as row.function. If they write, a standby
// refuses them. [Catalog.Classify] knows more.
func Classify(sql string) *Statement { return (*Catalog)(nil).Classify(sql) }

// Classify is like the function [Classify], but also uses what c knows of functions, views and
// operators of the database. c may be nil.
func (c *Catalog) Classify(sql string) *Statement {
	if len(sql) > maxSQL {
		return &Statement{SQL: sql, Class: Utility, Count: 1, Reason: "longer than PostgreSQL accepts"}
	}
	reader := classifier{catalog: c, scan: scanner{src: sql}, s: &Statement{SQL: sql, Hint: leadingHint(sql)}}
	reader.next = reader.scan.next()
	for reader.statement() {
	}
	if c != nil && c.facts != nil {
		reader.applyFacts()
	}
	reader.finish()
	return reader.s
}

// frame contains the state for one level of parentheses.
type frame uint8

const (
	atStart     frame = 1 << iota // no token was read on this level
	inWith                        // in a WITH clause, before its main statement
	thenOperand                   // an operand follows the closing parenthesis of this level
	inGroupBy                     // in the list of GROUP BY, or shortly after it
	inFrom                        // in a FROM clause, or shortly after it
	inCast                        // in CAST (x AS type)
	inColumns                     // perhaps in a column definition list, as in f() AS r (a int)
)

// A classifier reads the tokens of a text. It keeps only the part of the grammar that its
// decisions need.
type classifier struct {
	catalog *Catalog // nil if only the text counts
	scan    scanner
	s       *Statement

	prev, cur, next token
	before          token // the token before prev

	verb    word // first word of the current statement
	explain bool // an EXPLAIN precedes the statement
	index   int  // number of the token cur within the statement
	query   bool // the statement has expressions, which may call functions
	routine bool // the statement is CREATE FUNCTION or CREATE PROCEDURE
	atomic  int  // number of BEGIN ATOMIC and CASE without their END

	depth  int
	frames [maxDepth]frame

	// The name that ends with cur, such as schema.function.
	parts int   // number of parts of the name; 0 if a part is not a name
	lead  token // the token before the name
	head  token // the first part of the name

	hadQuery  bool  // a statement of the text has expressions
	class     Class // the highest class so far
	reason    string
	writes    bool   // the text itself needs the class Write or a higher one
	lasting   bool   // something in the text outlives the transaction, or must not run on a replica
	unknown   int    // number of functions that are not in the built-in table, and that the catalog does not call harmless
	why       string // what the catalog says about the first of them; "" for nothing
	sequences uint8  // signs that a sequence is read
}

// raise changes the text's class to the given one, if that is higher. The reason of the text is the
// first reason for its highest class.
func (c *classifier) raise(class Class, reason string) {
	c.writes = c.writes || class >= Write
	c.raiseForCode(class, reason)
}

// raiseForCode is like raise, for the effects of code that the text does not show.
func (c *classifier) raiseForCode(class Class, reason string) {
	if class != Read {
		c.lasting = true
	}
	if class > c.class {
		c.class, c.reason = class, reason
	}
}

// useTxState notes that the text uses session state that ends with the transaction.
func (c *classifier) useTxState(reason string) {
	if c.class < Session {
		c.class, c.reason = Session, reason
	}
}

// advance moves to the next token.
func (c *classifier) advance() {
	c.before, c.prev, c.cur = c.prev, c.cur, c.next
	c.next = c.scan.next()
	if c.cur.kind == dot {
		c.next.word = noWord // after a dot, any keyword may name a column: t.update
	}
}

// text returns the text of t.
func (c *classifier) text(t token) string { return c.scan.src[t.start:t.end] }

// statement classifies the text up to the next semicolon. It returns false at the end of the
// text.
func (c *classifier) statement() bool {
	c.verb, c.explain, c.query, c.routine = noWord, false, false, false
	c.index, c.atomic, c.depth, c.parts = -1, 0, 0, 0
	c.frames[0] = atStart
	c.prev, c.cur = token{}, token{}
	for {
		c.advance()
		switch c.cur.kind {
		case end:
			c.endStatement()
			return false
		case semicolon:
			if c.depth == 0 && c.atomic == 0 {
				c.endStatement()
				return true
			}
			continue
		}
		if c.index++; c.index == 0 {
			c.s.Count++
		}
		c.token()
	}
}

// endStatement makes the checks that need the whole statement.
func (c *classifier) endStatement() {
	c.hadQuery = c.hadQuery || c.query
	switch {
	case c.index < 0:
		return
	case c.scan.unterminated:
		c.raise(Write, "unterminated quote or comment")
	case c.depth != 0:
		c.raise(Write, "unbalanced parentheses")
	}
	if c.verb == noWord {
		c.raise(Utility, "unknown statement")
	}
}

// token handles one token of a statement.
func (c *classifier) token() {
	f := c.frame()
	start := *f & atStart
	switch c.cur.kind {
	case open:
		if *f&inWith != 0 && c.prev.kind == closing {
			*f &^= inWith // WITH x AS (...) (SELECT ...)
		}
		*f &^= atStart
		c.push()
		return
	case closing:
		c.pop()
		return
	case name, quoted, escapedName:
		*f &^= atStart
		c.name(start != 0)
		return
	case dot:
		c.dot()
	case operator:
		if c.catalog != nil {
			c.operator()
		}
	case broken:
		c.raise(Write, "not PostgreSQL's grammar")
	}
	*f &^= atStart
	if c.verb == noWord {
		c.begin(noWord)
	}
}

// frame returns the frame for the current level of parentheses.
func (c *classifier) frame() *frame { return &c.frames[min(c.depth, maxDepth-1)] }

func (c *classifier) push() {
	f := atStart
	if c.prev.word == wordOperator || (c.prev.word == wordOn && c.before.word == wordDistinct) {
		f |= thenOperand
	}
	if c.prev.word == listWord && equalsUpper(c.text(c.prev), "CAST") {
		f |= inCast
	}
	if c.depth++; c.depth >= maxDepth {
		c.raise(Write, "deeply nested parentheses")
	}
	*c.frame() = f
}

func (c *classifier) pop() {
	if *c.frame()&thenOperand != 0 {
		c.cur.kind = closingOperand
	}
	if c.depth == 0 {
		c.raise(Write, "unbalanced parentheses")
		return
	}
	c.depth--
}

// dot checks for the schema of temporary objects before a dot.
func (c *classifier) dot() {
	if !c.prev.isName() {
		c.parts = 0
		return
	}
	if s := strings.TrimPrefix(c.text(c.prev), `"`); len(s) >= 7 && equalsLower(s[:7], "pg_temp") {
		c.useState("schema pg_temp")
	}
}

// name handles an identifier or a keyword. The parameter start is true for the first token of the
// statement or of a level of parentheses.
func (c *classifier) name(start bool) {
	if c.cur.kind == escapedName {
		c.useState("identifier with Unicode escapes")
	}
	if c.prev.kind != dot {
		c.parts, c.lead, c.head = 1, c.prev, c.cur
	} else if c.parts > 0 {
		c.parts++
	}
	if c.verb == noWord {
		c.begin(c.cur.word)
		return
	}
	switch {
	case c.next.kind == open && c.query:
		c.call()
	case c.cur.word == noWord && c.query:
		c.noun()
	}
	if c.catalog != nil && c.cur.word < listWord && c.namesRelation() {
		c.relation()
	}
	if c.cur.word > plainWord {
		c.keyword(start)
	} else if c.verb == wordSet || c.verb == wordReset {
		c.settingName()
	}
}

// useState notes that the text uses or changes state of the server session.
func (c *classifier) useState(reason string) {
	c.s.UsesState = true
	c.raise(Session, reason)
}

// keyword handles a keyword that is not the first word of a statement.
func (c *classifier) keyword(start bool) {
	switch c.cur.word {
	case wordSelect:
		c.query = true
		*c.frame() &^= inWith | inGroupBy | inFrom
	case wordFrom:
		*c.frame() |= inFrom
	case wordWhere:
		*c.frame() &^= inFrom
	case wordValues:
		if c.prev.kind != comma && c.prev.word != wordWith && c.prev.word != wordRecursive { // otherwise the word is a name
			*c.frame() &^= inWith
		}
	case wordBy:
		if c.prev.word == wordGroup {
			*c.frame() |= inGroupBy
		}
	case wordTable, wordOrder, wordLimit, wordOffset, wordFetch, wordSetOperation:
		*c.frame() &^= inWith | inGroupBy | inFrom
	case wordWith:
		if start || (c.verb == wordDeclare && c.prev.word == wordFor) {
			*c.frame() |= inWith
		}
	case wordInsert, wordUpdate, wordDelete, wordMerge:
		c.modification(start)
	case wordInto:
		c.into()
	}
	switch c.cur.word {
	case wordUpdate, wordShare:
		c.lock()
	}
	c.clause()
}

// modification handles a word such as DELETE. It begins a data-modifying statement only where a
// statement can begin. Elsewhere it is a column or part of a lock clause.
func (c *classifier) modification(start bool) {
	if !start && *c.frame()&inWith == 0 {
		return
	}
	if c.next.isName() && c.next.word != wordAs && c.next.word != wordIs {
		c.raise(Write, "data-modifying WITH")
		*c.frame() &^= inWith
	}
}

// lock checks for FOR [NO KEY] UPDATE and FOR [KEY] SHARE.
func (c *classifier) lock() {
	behindFor := c.prev.word == wordFor ||
		(c.prev.word == wordKey && (c.before.word == wordFor || c.before.word == wordNo))
	switch {
	case !behindFor:
	case c.cur.word == wordUpdate:
		c.raise(Write, "FOR UPDATE")
	default:
		c.raise(Write, "FOR SHARE")
	}
}

// into checks for SELECT INTO. For INSERT INTO the class is already set, and after AS, into is
// only an alias.
func (c *classifier) into() {
	switch c.prev.word {
	case wordAs, wordInsert, wordMerge:
		return
	}
	c.raise(Write, "SELECT INTO")
	switch c.next.word {
	case wordTemp, wordLocal, wordGlobal:
		c.useState("temporary table")
	}
}

// finish sets the class and the reason for the whole text.
func (c *classifier) finish() {
	s := c.s
	mayBeRead := c.class < Write // the text may be a read once the catalog knows more
	if c.class == PrimaryRead && c.unknown > 0 {
		c.raiseForCode(Write, c.whyUnknown())
	}
	switch {
	case s.Count == 0:
		c.reason = "empty"
	case c.class == Read && c.unknown > 0:
		c.readUnlessFunctionsWrite()
	case c.class == Read && s.ByCatalog:
		c.reason = "its functions only read"
	case c.class == Read:
		c.reason = "pure read"
	case c.class == PrimaryRead:
	default:
		if !mayBeRead {
			s.unknown = nil
		}
		s.Functions, s.ByCatalog = nil, false
		s.EndsWithTx = c.class == Session && !c.lasting && c.unknown == 0 && s.Count == 1
	}
	s.MayOnlyRead = c.class == Write && !c.writes
	if s.Count > 1 {
		s.Functions = nil
		if c.class == Write {
			c.class, c.reason = Utility, "several statements: "+c.reason
		}
	}
	s.Class, s.Reason = c.class, c.reason
}

// readUnlessFunctionsWrite makes the statement a Write, because it calls functions whose effects
// are not known. If they do not write, the statement is a read: see Statement.Functions.
func (c *classifier) readUnlessFunctionsWrite() {
	c.class, c.reason, c.s.ByCatalog = Write, c.whyUnknown(), false
	if c.unknown > maxFunctions {
		c.s.Functions = nil
	}
}

// whyUnknown explains why a function makes the statement a Write.
func (c *classifier) whyUnknown() string {
	if c.why != "" {
		return c.why
	}
	return "function " + c.s.Functions[0] + " is not known"
}
