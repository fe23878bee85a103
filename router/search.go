package router

import (
	"slices"
	"strings"
	"unicode"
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
	var window [5]string // a piece, and those after it
	for _, last := range pieces(strings.Map(plainly, s.SQL) + ",,,,") {
		if last == `"` && window[4] != "(" {
			continue
		}
		window = [5]string{window[1], window[2], window[3], window[4], last}
		word, next := window[0], window[1:]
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

// plainly returns a letter in lower case. It makes a digit a part of a word, and lets a dollar quote end one.
func plainly(r rune) rune {
	switch {
	case r == '$' || r > unicode.MaxASCII:
		return ','
	case unicode.IsDigit(r):
		return '_'
	default:
		return unicode.ToLower(r)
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
	return next[1] == "." || (next[0] == "session" && next[2] == ".")
}

// keepsWarnings reports whether client_min_messages is set to a level that includes warnings.
func keepsWarnings(word string, next []string) bool {
	if next[0] == "to" {
		next = next[1:]
	}
	level := slices.IndexFunc(next, func(word string) bool { return classes[word[0]] == classLetter })
	return word == "client_min_messages" && level >= 0 && beginsWith(next[level], "debug", "log", "info", "notice", "warning")
}

func showsLockTimeout(word string, next []string) bool {
	anySetting := strings.HasSuffix(word, "current_setting") && next[0] == "(" && next[1] != "'"
	allSettings := strings.Contains(word, "pg_settings") || strings.Contains(word, "pg_show_all_settings")
	return anySetting || allSettings || strings.Contains(word, "lock_timeout")
}

func beginsWith(word string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(word, prefix) })
}
