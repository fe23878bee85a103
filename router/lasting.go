package router

import (
	"database/sql/driver"
	"slices"
	"strconv"
	"strings"
)

// This file finds the state of a server session that outlasts a transaction. A pooler in transaction mode gives
// such state to other clients.

// NeedsSessionWith is like [NeedsSession], for one execution of the text. The arguments can decide, as
// in set_config($1, $2, $3). inTx means that an earlier statement has run in the same transaction.
func (s *Statement) NeedsSessionWith(args []any, inTx bool) bool {
	switch {
	case !s.UsesState || s.EndsWithTx:
		return false
	case len(s.SQL) > maxSQL:
		return true
	case s.Count > 1:
		for part := range Split(s.SQL) {
			if Classify(part).NeedsSessionWith(nil, inTx) {
				return true
			}
			inTx = true
		}
		return false
	}
	tokens := slices.Collect(s.tokens())
	return s.verbNeedsSession(tokens) || s.createsTemporary(tokens) || s.callNeedsSession(tokens, args) || (!inTx && s.onlyReadsLastValue())
}

// verbNeedsSession judges the kind of the statement. RESET, UNLISTEN and DISCARD leave nothing.
func (s *Statement) verbNeedsSession(tokens []token) bool {
	switch s.Verb {
	case "LISTEN", "LOAD", "EXECUTE":
		return true
	case "PREPARE":
		return !s.TxControl
	case "DEALLOCATE":
		return !s.hasName("all")
	case "DECLARE":
		return s.hasWords(tokens, "with", "hold")
	case "SET":
		ofTransaction := s.hasWords(tokens, "set", "local") || s.hasWords(tokens, "set", "constraints") ||
			s.hasWords(tokens, "set", "transaction") || s.hasWords(tokens, "set", "session", "transaction")
		// Each transaction gets these parameters from their defaults (StartTransaction in xact.c).
		return !ofTransaction && !s.hasName("transaction_isolation", "transaction_read_only", "transaction_deferrable")
	case "CREATE":
		return s.hasWords(tokens, "as", "execute")
	case "EXPLAIN":
		return s.hasName("execute")
	default:
		return false
	}
}

// createsTemporary reports whether the statement creates a temporary object that stays after the commit.
func (s *Statement) createsTemporary(tokens []token) bool {
	if s.hasWords(tokens, "on", "commit", "drop") {
		return false
	}
	creates := false // whether the tokens are those between CREATE or INTO, and the end of the new name
	for i, t := range tokens {
		switch {
		case t.word == wordCreate:
			creates = true
		case t.word == wordInto:
			creates = i > 0 && !s.isOneOf(tokens[i-1], "insert", "merge", "as")
		case t.kind == open, s.isOneOf(t, "on", "as", "from"):
			creates = false
		case creates && i+1 < len(tokens) && s.marksTemporary(t, tokens[i+1]):
			return true
		}
	}
	return false
}

// marksTemporary reports whether t is the keyword TEMP, or may be the schema of temporary objects.
func (s *Statement) marksTemporary(t, next token) bool {
	if next.kind != dot {
		return t.word == wordTemp && next.isName() && !s.isOneOf(next, "on", "as", "from")
	}
	return t.kind == escapedName || strings.HasPrefix(strings.ToLower(strings.TrimPrefix(s.SQL[t.start:t.end], `"`)), "pg_temp")
}

// sessionFunctions leave state in the session, besides lockFunctions. Large objects, exported snapshots and the
// connections that dblink makes for one call end with the transaction.
var sessionFunctions = []string{
	"dblink_connect", "dblink_connect_u", "pg_backup_start", "pg_start_backup", "pg_replication_origin_session_setup", "set_limit", "setseed",
}

// slotFunctions make a slot that belongs to the session if their third argument, temporary, is true.
var slotFunctions = []string{
	"pg_copy_logical_replication_slot", "pg_copy_physical_replication_slot", "pg_create_logical_replication_slot", "pg_create_physical_replication_slot",
}

// callNeedsSession judges the calls of functions.
func (s *Statement) callNeedsSession(tokens []token, args []any) bool {
	for i := range len(tokens) - 1 {
		t, next := tokens[i], tokens[i+1]
		switch {
		case t.kind == escapedName && (next.kind == open || s.isOneOf(next, "uescape")): // it may be any function
			return true
		case next.kind != open:
		case s.isOneOf(t, lockFunctions...), s.isOneOf(t, sessionFunctions...):
			return true
		case s.isOneOf(t, "set_config") && !s.equals(thirdArgument(tokens[i+2:]), args, true):
			return true
		case s.isOneOf(t, slotFunctions...):
			third := thirdArgument(tokens[i+2:])
			if s.hasName("temporary") || (len(third) > 0 && !s.equals(third, args, false)) {
				return true
			}
		}
	}
	return false
}

// thirdArgument returns the tokens of the third argument of a call. tokens begin after its parenthesis.
func thirdArgument(tokens []token) (third []token) {
	depth, commas := 0, 0
	for _, t := range tokens {
		switch {
		case t.kind == closing && depth == 0:
			return third
		case t.kind == open:
			depth++
		case t.kind == closing:
			depth--
		case t.kind == comma && depth == 0:
			commas++
		case commas == 2:
			third = append(third, t)
		}
	}
	return nil
}

// equals reports whether an expression without parentheses is a constant or a parameter that has the value want.
func (s *Statement) equals(expression []token, args []any, want bool) bool {
	expression = slices.DeleteFunc(expression, func(t token) bool { return t.kind == cast || s.isOneOf(t, "cast", "as", "bool", "boolean") })
	if len(expression) != 1 || expression[0].kind == quoted {
		return false
	}
	t := expression[0]
	text := s.SQL[t.start:t.end]
	var value any = strings.Trim(text, "'")
	switch n, err := strconv.Atoi(strings.TrimPrefix(text, "$")); {
	case t.kind == name && !s.isOneOf(t, "true", "false"): // a column
		return false
	case text[0] == '$' && err == nil && n >= 1 && n <= len(args):
		value = args[n-1]
	}
	return isBool(value, want)
}

// isBool reports whether the server reads value as the boolean want (parse_bool in bool.c).
func isBool(value any, want bool) bool {
	value, _ = driver.DefaultParameterConverter.ConvertValue(value) // nil after an error
	if text, isText := value.(string); isText {
		words := []string{"false", "f", "off", "no", "n", "0"}
		if want {
			words = []string{"true", "t", "on", "yes", "y", "1"}
		}
		return slices.Contains(words, strings.ToLower(text))
	}
	return value == want
}

// onlyReadsLastValue reports whether the statement asks for the last value of a sequence, and cannot have made one.
func (s *Statement) onlyReadsLastValue() bool {
	return s.hasName("lastval", "currval") && s.without("lastval", "currval").Class < Write
}

// hasBlockInOtherLanguage reports whether the text has a DO block that may leave variables, as one in PL/Perl can.
func (s *Statement) hasBlockInOtherLanguage() bool {
	var first, prev token
	for t := range s.tokens() {
		switch {
		case prev.kind == end || prev.kind == semicolon:
			first = t
		case s.isOneOf(first, "do") && s.isOneOf(prev, "language") && !strings.EqualFold(strings.Trim(s.SQL[t.start:t.end], `'"`), "plpgsql"):
			return true
		}
		prev = t
	}
	return false
}

// hasWords reports whether the keywords occur in this order, without others between them.
func (s *Statement) hasWords(tokens []token, words ...string) bool {
	for i := range len(tokens) - len(words) + 1 {
		if slices.EqualFunc(tokens[i:i+len(words)], words, func(t token, w string) bool { return s.isOneOf(t, w) }) {
			return true
		}
	}
	return false
}
