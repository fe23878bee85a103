package pgconfig

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// A Rule is a line of pg_hba.conf. Each field is a list of tokens, which keep their quotes.
type Rule [][]string

// splitFields splits a line up to its comment, as next_token in hba.c does. It returns false if
// PostgreSQL might read the line in another way.
func splitFields(line string) (Rule, bool) {
	var r Rule
	var token strings.Builder
	inQuotes, inList := false, false
	for _, c := range []byte(line + " ") {
		switch {
		case c == '"':
			inQuotes = !inQuotes
			token.WriteByte(c)
		case inQuotes || !strings.ContainsRune(" \t\r\n,#", rune(c)):
			token.WriteByte(c)
		case token.Len() == 0 && c == ',':
			return nil, false
		default:
			if token.Len() > 0 {
				if !inList {
					r = append(r, nil)
				}
				r[len(r)-1], inList = append(r[len(r)-1], token.String()), c == ','
				token.Reset()
			}
			if c == '#' {
				return r, !inList && !continues(line)
			}
		}
	}
	return r, !inQuotes && !inList && !continues(line)
}

// continues reports whether the next line belongs to this one, as it does since PostgreSQL 14.
func continues(line string) bool { return strings.HasSuffix(strings.TrimRight(line, "\r\n"), `\`) }

func unquote(token string) string { return strings.ReplaceAll(token, `"`, "") }

// hostTypes are the kinds of rules for TCP.
var hostTypes = []string{"host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc"}

// ParseRule parses a rule that a cluster may store. PostgreSQL has to check the rest. The error does
// not quote the rule.
func ParseRule(line string) (Rule, error) {
	if err := checkText(strings.ReplaceAll(line, "\t", " ")); err != nil {
		return nil, fmt.Errorf("the rule %w", err)
	}
	r, ok := splitFields(line)
	switch {
	case !ok || continues(r.String()):
		return nil, errors.New("the rule has an open quote, a stray comma, or a backslash at its end")
	case len(r) > 0 && r[0][0] == "local":
		return nil, errors.New("rules for the Unix socket belong to one node: add them to its pg_hba.conf")
	case !r.isHost():
		return nil, errors.New("a rule has the form: host|hostssl|hostnossl DATABASE USER ADDRESS METHOD [OPTION=VALUE...]")
	case slices.ContainsFunc(slices.Concat(r...), func(token string) bool { return strings.HasPrefix(unquote(token), "@") }):
		return nil, errors.New("a rule must not include a file with @")
	}
	return r, nil
}

// isHost reports whether r is a complete rule for TCP.
func (r Rule) isHost() bool {
	return len(r) >= 5 && len(r[0]) == 1 && slices.Contains(hostTypes, r[0][0]) && len(r) > r.methodAt()
}

// methodAt returns the index of the method of a rule for TCP. An IP address without a prefix length is
// followed by a mask.
func (r Rule) methodAt() int {
	if _, err := netip.ParseAddr(unquote(r[3][0])); err == nil {
		return 5
	}
	return 4
}

// method returns the method of a rule for TCP, with its options.
func (r Rule) method() string { return r[r.methodAt():].String() }

// Rejections returns the rules that refuse a login. In any selection they admit no further client.
func Rejections(rules []string) []string {
	return slices.DeleteFunc(slices.Clone(rules), func(line string) bool {
		r, err := ParseRule(line)
		return err != nil || unquote(r[r.methodAt()][0]) != "reject"
	})
}

// String returns the rule with single spaces between its fields.
func (r Rule) String() string {
	fields := make([]string, len(r))
	for i, tokens := range r {
		fields[i] = strings.Join(tokens, ",")
	}
	return strings.Join(fields, " ")
}

// plainOptions are the options whose values are no secrets.
var plainOptions = []string{"map", "clientcert", "clientname", "include_realm", "krb_realm", "pamservice", "ldapserver", "ldapport", "ldaptls", "ldapscheme"}

// ShownRule returns a rule as clients and logs may see it, without the values of most options.
func ShownRule(line string) string {
	r, err := ParseRule(line)
	if err != nil {
		return Hidden
	}
	for i := r.methodAt() + 1; i < len(r); i++ {
		name, _, isOption := strings.Cut(unquote(r[i][0]), "=")
		switch {
		case !isOption:
			r[i] = []string{Hidden}
		case !slices.Contains(plainOptions, name) || len(r[i]) > 1:
			r[i] = []string{name + "=" + Hidden}
		}
	}
	return r.String()
}

// ScrubRule removes the hidden parts of a rule from a message of PostgreSQL about it.
func ScrubRule(message, line string) string {
	r, err := ParseRule(line)
	if err != nil {
		return Hidden
	}
	shown := ShownRule(line)
	for _, token := range slices.Concat(r[r.methodAt()+1:]...) {
		value := unquote(token)
		if _, after, isOption := strings.Cut(value, "="); isOption {
			value = after
		}
		if !slices.Contains(strings.Fields(shown), token) {
			message = hide(message, value)
		}
	}
	return message
}

// ChangeRules returns a copy of stored with some rules removed and others added, at the end or first.
// A rule to remove may be given as [ShownRule] returns it. A rule that is already stored keeps its
// place, unless first is set. The first matching rule decides, so it is an error if that changes
// the order of two rules in add with different methods.
func ChangeRules(stored, add, remove []string, first bool) ([]string, error) {
	next := slices.Clone(stored)
	for _, line := range remove {
		r, err := ParseRule(line)
		if err != nil {
			return nil, err
		}
		next = slices.DeleteFunc(next, func(old string) bool { return old == r.String() || ShownRule(old) == r.String() })
	}
	var added []string
	methods := map[string]string{} // of the rules in add so far
	for _, line := range add {
		r, err := ParseRule(line)
		if err != nil {
			return nil, err
		}
		if strings.Contains(line, Hidden) {
			return nil, fmt.Errorf("the rule contains %s instead of a value", Hidden)
		}
		if first {
			next = slices.DeleteFunc(next, func(old string) bool { return old == r.String() })
		}
		if _, repeated := methods[r.String()]; repeated {
			continue
		}
		decidesOtherwise := func(rule string) bool { return methods[rule] != "" && methods[rule] != r.method() }
		if at := slices.Index(next, r.String()); at < 0 {
			added = append(added, r.String())
		} else if slices.ContainsFunc(slices.Concat(next[at:], added), decidesOtherwise) {
			return nil, fmt.Errorf("the rule %q is already stored, and would stay above rules that are given before it; add --first, or remove it", ShownRule(line))
		}
		methods[r.String()] = r.method()
	}
	if len(next)+len(added) > MaxRules {
		return nil, fmt.Errorf("a cluster stores at most %d rules", MaxRules)
	}
	if first {
		return append(added, next...), nil
	}
	return append(next, added...), nil
}
