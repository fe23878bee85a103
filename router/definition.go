package router

import (
	"iter"
	"strings"
)

// operators are the operators of pg_catalog in PostgreSQL 13 to 19.
var operators = operatorSet(`
! !! !~ !~* !~~ !~~* # ## #- #> #>> % & && &< &<| &> * *< *<= *<> *= *> *>= + - -> ->> -|- / < <-> << <<= <<| <= <>
<@ <^ = > >= >> >>= >^ ? ?# ?& ?- ?-| ?| ?|| @ @-@ @> @? @@ @@@ ^ ^@ | |&> |/ |>> || ||/ ~ ~* ~<=~ ~<~ ~= ~>=~ ~>~
~~ ~~* != => := ..`)

func operatorSet(names string) map[string]bool {
	set := make(map[string]bool)
	for name := range strings.FieldsSeq(names) {
		set[name] = true
	}
	return set
}

// operatorName returns the first operator in a sequence of operator characters. An operator of
// several characters can end with + or - only if it also contains one of certain other characters
// (parser/scan.l). So a=-1 means a = -1.
func operatorName(s string) string {
	if strings.ContainsAny(s, "~!@#%^&|`?") {
		return s
	}
	for len(s) > 1 && (s[len(s)-1] == '+' || s[len(s)-1] == '-') {
		s = s[:len(s)-1]
	}
	return s
}

// A definitionReader finds names in the definition of an object.
type definitionReader struct {
	text string
	pos  int
	last byte // the last byte before the current token that is neither white space nor a quote
	from bool // whether the last token is a word such as FROM
}

// namesIn yields the names in a definition that may mean functions, relations and operators. The
// definition may be in any language. Quotes and comments have no meaning, because the text in
// quotes may be SQL that the function executes. So namesIn also yields words that are no such names.
// It misses names that the code puts together from parts.
func namesIn(definition string) iter.Seq[Name] {
	return func(yield func(Name) bool) {
		r := definitionReader{text: definition}
		for r.pos < len(r.text) {
			start, class := r.pos, classes[r.text[r.pos]]
			switch class {
			case classLetter:
				if !r.word(yield) {
					return
				}
			case classOperator:
				for r.pos < len(r.text) && classes[r.text[r.pos]] == classOperator {
					r.pos++
				}
				if !yield(Name{OperatorName, operatorName(r.text[start:r.pos])}) {
					return
				}
			default:
				r.pos++
			}
			if class != classSpace && class != classQuote && class != classDoubleQuote {
				r.last = r.text[r.pos-1]
			}
		}
	}
}

// word yields the word at the current position, if it may be the name of a function or relation.
func (r *definitionReader) word(yield func(Name) bool) bool {
	start := r.pos
	for r.pos < len(r.text) && inName[r.text[r.pos]] {
		r.pos++
	}
	named := r.from || strings.IndexByte(",(.:", r.last) >= 0
	w := lookupWord(r.text, start, r.pos)
	r.from = w == wordFrom || w == wordTable || w == softWord
	kind := RelationName
	if strings.HasPrefix(strings.TrimLeft(r.text[r.pos:], "\" \t\r\n"), "(") {
		kind = FunctionName
	}
	if w >= listWord || (kind == RelationName && !named) {
		return true
	}
	exact := r.text[start:r.pos]
	lower := catalogName(exact)
	return yield(Name{kind, lower}) && (lower == exact || yield(Name{kind, exact})) // it may stand in quotes
}
