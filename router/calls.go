package router

import (
	"strings"
)

// This file classifies the calls of functions in a statement.

// call handles a name before a parenthesis.
func (c *classifier) call() {
	if c.parts == 1 && c.opensList() {
		return
	}
	f := c.lookup()
	if f != nil && ((f.effect&takesNumbers != 0 && c.firstArgument().isText(c.scan.src)) || c.writesByConfiguration()) {
		f = nil
	}
	switch {
	case f == nil && !c.namesNoFunction():
		c.callUnknown()
	case f == nil || f.effect == 0:
	default:
		c.callBuiltIn(f)
	}
}

// callBuiltIn notes the effects of a function from the table.
func (c *classifier) callBuiltIn(f *function) {
	c.s.PerServer = c.s.PerServer || f.effect&perServer != 0
	c.s.SetsLocal = c.s.SetsLocal || f.effect&setsLocal != 0
	switch {
	case f.effect&setsLocal != 0 && c.lastArgumentIsTrue():
		c.s.UsesState = true
		c.useTxState(f.reason)
	case f.effect&usesState != 0:
		c.useState(f.reason)
	case f.effect&acts != 0:
		c.raise(Write, f.reason)
	case f.effect&readsSetting != 0 && strings.Contains(c.text(c.firstArgument()), "."):
		// Settings with a dot in their name belong to the application.
	case f.effect&asks != 0:
		c.raise(PrimaryRead, f.reason)
	}
}

// firstArgument returns the first token of the arguments. cur is the function's name.
func (c *classifier) firstArgument() token {
	arguments := c.scan // its position is after the parenthesis
	return arguments.next()
}

// lastArgumentIsTrue reports whether the last argument is the constant true. cur is the
// function's name.
func (c *classifier) lastArgumentIsTrue() bool {
	arguments := c.scan // its position is after the parenthesis
	var before, last token
	depth := 0
	for range maxLookahead {
		t := arguments.next()
		switch t.kind {
		case end:
			return false
		case open:
			depth++
		case closing:
			if depth == 0 {
				return before.kind == comma && last.kind == name && strings.EqualFold(c.text(last), "true")
			}
			depth--
		}
		before, last = last, t
	}
	return false
}

// opensList reports whether the parenthesis after the keyword cur has another meaning than the
// arguments of a function, as in IN ( and VALUES (.
func (c *classifier) opensList() bool {
	w := c.cur.word
	return w >= listWord || (w >= softWord && c.softWordOpensList())
}

// softWordOpensList is like opensList, for words that may also name a function. The words before
// cur decide which of the two it is.
func (c *classifier) softWordOpensList() bool {
	before, prev := c.before.word, c.prev.word
	switch c.cur.word {
	case wordBy:
		return prev == wordGroup || prev == wordOrder || prev == wordPartition
	case wordConflict:
		return prev == wordOn && c.class != Read
	case wordMaterialized:
		return prev == wordAs || (prev == wordNot && before == wordAs)
	case wordRollup:
		return *c.frame()&inGroupBy != 0 &&
			(prev == wordBy || prev == wordDistinct || prev == wordAll || c.prev.kind == comma)
	case wordSets:
		return prev == wordGrouping
	case wordVarying:
		return prev == wordCharacter
	case wordZone:
		return prev == wordTime
	case wordLike:
		if prev == wordNot { // a NOT LIKE (b), or NOT like(a, b)
			return !c.callsForOperand(c.before)
		}
	}
	return !c.callsForOperand(c.prev)
}

// callsForOperand reports whether an operand must follow t.
func (c *classifier) callsForOperand(t token) bool {
	switch t.kind {
	case open, comma, operator, closingOperand:
		return true
	case bracket:
		return c.scan.src[t.start] == '['
	}
	return t.word >= softWord
}

// lookup returns the entry of the built-in table for the function named by cur. A name with another
// schema than pg_catalog is not in the table.
func (c *classifier) lookup() *function {
	if c.parts != 1 && (c.parts != 2 || !c.headIsCatalog()) {
		return nil
	}
	s, exact := c.text(c.cur), false
	if c.cur.kind == quoted && len(s) > 2 {
		s, exact = s[1:len(s)-1], true
	}
	if f := lookupFunction(s, exact); f != nil {
		return f
	}
	if n := len("pg_stat_get_"); len(s) > n && equalsLower(s[:n], "pg_stat_get_") {
		return &statisticsFunction
	}
	return nil
}

func (c *classifier) headIsCatalog() bool {
	s := c.text(c.head)
	return s == `"pg_catalog"` || (len(s) == len("pg_catalog") && equalsLower(s, "pg_catalog"))
}

// namesNoFunction reports whether the name before a parenthesis is not a function, but a type, a
// table with its columns, or an alias with its columns.
func (c *classifier) namesNoFunction() bool {
	if c.parts == 0 {
		return false
	}
	switch c.lead.kind {
	case cast, closing:
		return true // x::app.kind(3), (...) alias (a, b)
	case comma:
		return *c.frame()&inWith != 0 // WITH x AS (...), y (a, b) AS
	}
	switch c.lead.word {
	case wordAs, wordInto:
		return true
	case wordWith, wordRecursive:
		return *c.frame()&inWith != 0
	}
	if c.verb == wordMerge && c.cur.word == wordInsert {
		return true // THEN INSERT (a, b)
	}
	return c.lead.isIdentifier() // t alias (a, b)
}

// callUnknown notes a function that is not in the built-in table.
func (c *classifier) callUnknown() {
	v := c.find(FunctionName)
	if v.harm == harmless {
		c.s.ByCatalog = true
		return
	}
	if c.unknown == 0 {
		c.why = v.reason
	}
	c.s.SetsLocal = true
	if c.unknown++; c.unknown <= maxFunctions {
		c.s.Functions = append(c.s.Functions, c.foldedName())
	}
}

// foldedName returns the name that ends with cur, in the form of PostgreSQL's catalog.
func (c *classifier) foldedName() string {
	if c.parts == 0 {
		return c.foldedPart(c.cur)
	}
	parts := scanner{src: c.scan.src[:c.cur.end], pos: int(c.head.start)}
	var folded strings.Builder
	for t := parts.next(); t.kind != end; t = parts.next() {
		if t.kind == dot {
			folded.WriteByte('.')
		} else {
			folded.WriteString(c.foldedPart(t))
		}
	}
	return folded.String()
}

// foldedPart returns one part of a name in the form of the catalog. It keeps the quotes if the
// part would be ambiguous without them.
func (c *classifier) foldedPart(t token) string {
	s := c.text(t)
	switch {
	case t.kind != quoted:
		return strings.ToLower(s)
	case len(s) < 3 || strings.ContainsAny(s[1:len(s)-1], `."`):
		return s
	default:
		return s[1 : len(s)-1]
	}
}
