package router

import "strings"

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

// namesIn returns the names in a definition that may mean functions, relations and operators. The definition may be in any
// language. So namesIn also returns words that are no such names. It misses names that the code puts together from parts.
func namesIn(definition string) (names []Name) {
	var last byte // the last byte before the piece that is neither white space nor a quote
	var from bool // whether the last word is one such as FROM
	for start, piece := range pieces(definition) {
		switch end := start + len(piece); classes[piece[0]] {
		case classQuote, classDoubleQuote:
			continue
		case classOperator:
			names = append(names, Name{OperatorName, operatorName(piece)})
		case classLetter:
			w := lookupWord(definition, start, end)
			switch {
			case w >= listWord:
			case strings.HasPrefix(strings.TrimLeft(definition[end:], "\" \t\r\n"), "("):
				names = appendSpellings(names, FunctionName, piece)
			case from || strings.IndexByte(",(.:", last) >= 0:
				names = appendSpellings(names, RelationName, piece)
			}
			from = w == wordFrom || w == wordTable || w == softWord
		}
		last = piece[len(piece)-1]
	}
	return names
}

// appendSpellings appends a word in lower case, and as it is, because it may stand in quotes.
func appendSpellings(names []Name, kind NameKind, word string) []Name {
	if lower := catalogName(word); lower != word {
		names = append(names, Name{kind, lower})
	}
	return append(names, Name{kind, word})
}
