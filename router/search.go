package router

import (
	"slices"
	"strings"
)

// searched has the traits that depend on words anywhere in the text: also in strings, in comments and in the body of a DO block.
// Few statements are asked for them, so they are determined apart from the others.
const searched = MayEndReadOnly | NamesPrepared | NamesIsolation | MaySetUnlisted | MaySilence | MayShowLockTimeout | NamesAdvisoryLock

// searchedTraits returns those of the traits in searched that s has.
func (s *Statement) searchedTraits() uint32 {
	if found := s.found.Load(); found != 0 {
		return found
	}
	all := traitsKnown
	words := append(s.words(), "", "", "") // so each word has three after it
	for i, word := range words[:len(words)-3] {
		next := words[i+1:]
		all.set(MayEndReadOnly, endsReadOnly(word) || (s.TxControl && word == "chain"))
		all.set(NamesPrepared, word == "prepared")
		all.set(NamesIsolation, strings.Contains(word, "isolation"))
		all.set(MaySetUnlisted, strings.Contains(word, "set_config") || (word == "set" && isQualified(next)))
		all.set(MaySilence, strings.Contains(word, "client_min_messages") && !keepsWarnings(word, next))
		all.set(MayShowLockTimeout, showsLockTimeout(word, next))
		all.set(NamesAdvisoryLock, strings.Contains(word, "advisory_"))
	}
	s.found.Store(uint32(all))
	return uint32(all)
}

// words returns the names in the text in lower case, and its other tokens. No string and no comment hides them.
func (s *Statement) words() (words []string) {
	opened := Statement{SQL: strings.Map(withoutMeaning, s.SQL)}
	var last token
	for t := range opened.tokens() {
		if word := opened.SQL[t.start:t.end]; word != doubleQuote || last.kind == open {
			words = append(words, word)
		}
		last = t
	}
	return words
}

// These words stand for quotes. A double quote is a word only after a parenthesis.
const singleQuote, doubleQuote = "[", "]"

// withoutMeaning replaces each character that could begin a string, a comment or a number.
func withoutMeaning(r rune) rune {
	switch {
	case r == '\'':
		return '['
	case r == '"':
		return ']'
	case r >= 0x80:
		return ','
	case classes[r] == classDigit:
		return '_'
	case 'A' <= r && r <= 'Z':
		return r + 'a' - 'A'
	case classes[r] == classLetter, classes[r] == classSpace, r == '.', r == '(':
		return r
	default:
		return ','
	}
}

// largeObjectWrites are the beginnings of the names of the functions that change large objects.
var largeObjectWrites = []string{"creat", "from", "import", "put", "trunc", "unlink", "write"}

func endsReadOnly(word string) bool {
	if rest, ok := strings.CutPrefix(word, "lo"); ok && beginsWith(strings.TrimPrefix(rest, "_"), largeObjectWrites...) {
		return true
	}
	return word == "write" || word == "reset" || strings.HasSuffix(word, "notify") || strings.Contains(word, "transaction_read_only")
}

// isQualified reports whether the words after SET are a name with a dot.
func isQualified(next []string) bool {
	return beginsWith(next[1], ".") || (next[0] == "session" && beginsWith(next[2], "."))
}

// keepsWarnings reports whether client_min_messages is set to a level that includes warnings.
func keepsWarnings(word string, next []string) bool {
	if next[0] == "to" {
		next = next[1:]
	}
	level := next[slices.IndexFunc(next, func(word string) bool { return word != "," && word != singleQuote })]
	return word == "client_min_messages" && beginsWith(level, "debug", "log", "info", "notice", "warning")
}

func showsLockTimeout(word string, next []string) bool {
	anySetting := strings.HasSuffix(word, "current_setting") && next[0] == "(" && next[1] != singleQuote
	allSettings := strings.Contains(word, "pg_settings") || strings.Contains(word, "pg_show_all_settings")
	return anySetting || allSettings || strings.Contains(word, "lock_timeout")
}

func beginsWith(word string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(word, prefix) })
}
