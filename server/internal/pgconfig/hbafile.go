package pgconfig

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The lines around the cluster's rules in a node's pg_hba.conf. The texts must not change, because the
// files of earlier releases have them.
const (
	beginLine = "# BEGIN rules of the cluster. Change them with helios hba."
	endLine   = "# END rules of the cluster."
)

// WithoutMarks returns the text of a pg_hba.conf in which the cluster's rules are the node's own.
func WithoutMarks(text string) string {
	return strings.NewReplacer(beginLine+"\n", "", endLine+"\n", "").Replace(text)
}

// A Login is a way in which companions connect to a server by TCP: to the database postgres, and for
// replication.
type Login struct {
	Role string
	TLS  bool // true: always with TLS; false: with or without
}

// An HBAFile is a node's pg_hba.conf: the cluster's rules between the node's own lines.
type HBAFile struct {
	Rules        []string
	above, below []string
}

// ParseHBAFile finds the cluster's rules in a file. If the file has none, their place is before its
// first rule for TCP that is not for one of the given roles alone, because the first matching rule counts.
func ParseHBAFile(text string, roles ...string) (HBAFile, error) {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	find := func(lines []string, mark string) int {
		return slices.IndexFunc(lines, func(line string) bool { return strings.TrimSpace(line) == mark })
	}
	begin, end := find(lines, beginLine), find(lines, endLine)
	switch {
	case begin < 0 && end < 0:
		at := placeOfRules(lines, roles)
		return HBAFile{above: lines[:at], below: lines[at:]}, nil
	case begin < 0 || end < begin || find(lines[begin+1:], beginLine) >= 0 || find(lines[end+1:], endLine) >= 0:
		return HBAFile{}, errors.New("pg_hba.conf needs exactly one BEGIN line and one END line around the rules of the cluster")
	}
	return HBAFile{above: lines[:begin], Rules: lines[begin+1 : end], below: lines[end+1:]}, nil
}

// placeOfRules returns the index after the leading rules that are for the Unix socket or one of the roles.
func placeOfRules(lines, roles []string) int {
	at := 0
	for i, line := range lines {
		r, ok := splitFields(line)
		switch {
		case ok && len(r) == 0:
		case ok && r[0][0] == "local":
			at = i + 1
		case ok && r.isHost() && len(r[2]) == 1 && slices.Contains(roles, r[2][0]):
			at = i + 1
		default:
			return at
		}
	}
	return at
}

// String returns the content of the file.
func (f HBAFile) String() string {
	var block []string
	if len(f.Rules) > 0 {
		block = slices.Concat([]string{beginLine}, f.Rules, []string{endLine})
	}
	return strings.Join(slices.Concat(f.above, block, f.below), "\n") + "\n"
}

// CheckLogins returns an error if one of the cluster's rules could change how companions log in. It
// ignores addresses, because a node may get any address. A rule is harmless for a login in three cases:
// it cannot match; a line above decides for all addresses; or it has the method of all the node's own
// lines that could match.
func (f HBAFile) CheckLogins(logins []Login) error {
	for _, line := range f.Rules {
		r, err := ParseRule(line)
		if err != nil {
			return err
		}
		for _, l := range logins {
			for _, database := range []string{"replication", "postgres"} {
				if r.mayMatch(l, database) && !f.decidesAbove(l, database) && !f.onlyMethod(l, database, r.method()) {
					return fmt.Errorf("the rule %q could lock out the companions, which log in to %s as %s: "+
						"name other users or databases in it, or put a line for this login from all addresses at the top of pg_hba.conf", ShownRule(line), database, l.Role)
				}
			}
		}
	}
	return nil
}

func (f HBAFile) decidesAbove(l Login, database string) bool {
	for _, line := range f.above {
		r, ok := splitFields(line)
		if !ok {
			return false // the next line may be a part of this one
		}
		if !r.isHost() {
			continue
		}
		forConnection := r[0][0] == "host" || (r[0][0] == "hostssl" && l.TLS)
		forDatabase := slices.Contains(r[1], database) || (database != "replication" && slices.Contains(r[1], "all"))
		forRole := slices.Contains(r[2], l.Role) || slices.Contains(r[2], "all")
		forEveryAddress := r[3][0] == "all"
		if forConnection && forDatabase && forRole && forEveryAddress {
			return true
		}
	}
	return false
}

// onlyMethod reports whether the node's own lines admit a login, and only with this method.
func (f HBAFile) onlyMethod(l Login, database, method string) bool {
	admits := false
	for _, line := range slices.Concat(f.above, f.below) {
		switch r, ok := splitFields(line); {
		case ok && (len(r) == 0 || r[0][0] == "local"):
		case !ok || !r.isHost():
			return false // such as an include directive
		case !r.mayMatch(l, database) || r.method() == "reject":
		case r.method() != method:
			return false
		default:
			admits = true
		}
	}
	return admits
}

// mayMatch reports whether a rule for TCP could match a login (check_hba in hba.c). Groups, files and
// regular expressions could contain any name.
func (r Rule) mayMatch(l Login, database string) bool {
	has := func(tokens []string, names ...string) bool {
		return slices.ContainsFunc(tokens, func(token string) bool {
			token = unquote(token)
			return slices.Contains(names, token) || strings.IndexAny(token, "+@/") == 0
		})
	}
	databases := []string{database} // physical replication matches only the keyword (check_db)
	if database != "replication" {
		databases = append(databases, "all", "samerole", "samegroup")
	}
	if database == l.Role {
		databases = append(databases, "sameuser")
	}
	return (r[0][0] != "hostnossl" || !l.TLS) && has(r[1], databases...) && has(r[2], l.Role, "all")
}
