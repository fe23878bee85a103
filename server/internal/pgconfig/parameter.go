package pgconfig

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/heliosdb/helios/internal/spelling"
)

// Limits of what a cluster stores.
const (
	MaxParameters = 200
	MaxRules      = 200
	MaxText       = 2048 // bytes of a value or a rule
)

// Hidden is shown instead of a value that may be a secret.
const Hidden = "(hidden)"

// validName matches the names that PostgreSQL's configuration files permit (ID and QUALIFIED_ID in
// guc-file.l), in lower case and in ASCII.
var validName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,62}(\.[a-z_][a-z0-9_]{0,62})?$`)

// Name returns the name of a parameter in lower case, or an error if it is malformed.
func Name(name string) (string, error) {
	lower := strings.ToLower(name)
	if !validName.MatchString(lower) {
		return "", fmt.Errorf("%.70q is not the name of a parameter", name)
	}
	return lower, nil
}

// IsOpen reports whether a parameter needs no consent of the nodes.
func IsOpen(name string) bool { return open[name] }

// IsPerNode reports whether no order may set a parameter. Its value may differ between nodes.
func IsPerNode(name string) bool { return refusal(name) != "" }

// Shown returns a value as clients and logs may see it.
func Shown(name, value string) string {
	if IsOpen(name) || public[name] || value == "" ||
		slices.ContainsFunc(publicPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
		return value
	}
	return Hidden
}

// HasHidden reports whether a parameter or a rule has a value that clients and logs may not see.
func HasHidden(parameters map[string]string, rules []string) bool {
	for name, value := range parameters {
		if Shown(name, value) != value {
			return true
		}
	}
	return slices.ContainsFunc(rules, func(rule string) bool { return strings.Contains(ShownRule(rule), Hidden) })
}

// checkText returns an error unless a text fits on one line of a configuration file.
func checkText(text string) error {
	switch {
	case len(text) > MaxText:
		return fmt.Errorf("is longer than %d bytes", MaxText)
	case !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl):
		return errors.New("contains a line break or another control character, or is not UTF-8")
	}
	return nil
}

// CheckParameter returns an error if no order may set this parameter to this value. PostgreSQL has to
// check the rest. The error does not quote the value.
func CheckParameter(name, value string) error {
	if lower, err := Name(name); err != nil || lower != name {
		return fmt.Errorf("%.70q is not the name of a parameter", name)
	}
	if why := refusal(name); why != "" {
		return fmt.Errorf("%s cannot be set for the cluster: %s", name, why)
	}
	if err := checkText(value); err != nil {
		return fmt.Errorf("the value of %s %w", name, err)
	}
	if f, ok := floors[name]; ok && !f.permits(value) {
		if f.off != "" {
			return fmt.Errorf("%s must be %s, or a whole number of at least %s, which the companions need", name, f.off, f.least)
		}
		return fmt.Errorf("%s must be a whole number of at least %s, which the companions need", name, f.least)
	}
	return nil
}

// quantity matches a decimal number with an optional unit. PostgreSQL would read a leading 0 as octal.
var quantity = regexp.MustCompile(`^([1-9][0-9]*) ?([A-Za-z]*)$`)

func (f floor) permits(value string) bool {
	m := quantity.FindStringSubmatch(value)
	if m == nil {
		return f.off != "" && value == f.off
	}
	n, err := strconv.ParseFloat(m[1], 64)
	if m[2] != "" {
		n *= f.units[m[2]]
	}
	return err == nil && n >= f.base
}

// A Policy is what the configuration of one node allows beyond the open parameters.
type Policy struct {
	Parameters []string // names; a final * matches any rest of a name
	HBA        bool
}

// CheckPattern returns an error if a text is not valid in Policy.Parameters.
func CheckPattern(pattern string) error {
	name := strings.ToLower(pattern)
	if prefix, ok := strings.CutSuffix(name, "*"); ok {
		name = prefix + "x"
	} else if why := refusal(name); why != "" {
		return fmt.Errorf("%s cannot be set for the cluster: %s", name, why)
	}
	if !validName.MatchString(name) {
		return fmt.Errorf("%.70q is neither the name of a parameter, nor its beginning followed by *", pattern)
	}
	return nil
}

// Allows reports whether the node accepts a parameter from the cluster.
func (p Policy) Allows(name string) bool {
	return IsOpen(name) || (!IsPerNode(name) && slices.ContainsFunc(p.Parameters, func(pattern string) bool {
		prefix, wild := strings.CutSuffix(strings.ToLower(pattern), "*")
		return name == prefix || (wild && strings.HasPrefix(name, prefix))
	}))
}

// Suggest returns an open parameter whose name is close to the given one; "" if there is none.
func Suggest(name string) string {
	best, least := "", 3
	for _, known := range slices.Sorted(maps.Keys(open)) {
		if d := spelling.Distance(name, known); d < least {
			best, least = known, d
		}
	}
	return best
}

// Scrub removes the hidden values of parameters from a message of PostgreSQL. A message may also
// quote one element of a list.
func Scrub(message string, parameters map[string]string) string {
	for name, value := range parameters {
		if Shown(name, value) == Hidden {
			message = hide(message, value)
			for element := range strings.SplitSeq(value, ",") {
				message = hide(message, strings.Trim(element, ` "`))
			}
		}
	}
	return message
}

// hide replaces a secret in a message, except inside longer words. A short secret would garble
// the message otherwise, and reveal itself that way.
func hide(message, secret string) string {
	if secret == "" {
		return message
	}
	whole := regexp.MustCompile(`(^|\W)` + regexp.QuoteMeta(strings.ToValidUTF8(secret, "")) + `($|\W)`)
	for range 2 { // two occurrences may share the character between them
		message = whole.ReplaceAllString(message, "${1}\x00${2}")
	}
	return strings.ReplaceAll(message, "\x00", Hidden)
}

// ChangeParameters returns a copy of stored with some parameters set and others removed. Names may be
// in any case.
func ChangeParameters(stored, set map[string]string, reset []string) (map[string]string, error) {
	next, seen := map[string]string{}, map[string]bool{}
	maps.Copy(next, stored)
	for i, given := range slices.Concat(slices.Sorted(maps.Keys(set)), reset) {
		name, err := Name(given)
		switch {
		case err != nil:
			return nil, err
		case seen[name]:
			return nil, fmt.Errorf("%s is named twice", name)
		case i >= len(set):
			delete(next, name)
		default:
			if err := CheckParameter(name, set[given]); err != nil {
				return nil, err
			}
			next[name] = set[given]
		}
		seen[name] = true
	}
	if len(next) > MaxParameters {
		return nil, fmt.Errorf("a cluster stores at most %d parameters", MaxParameters)
	}
	return next, nil
}
