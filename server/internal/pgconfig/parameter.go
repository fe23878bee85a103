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

// IsOpen reports whether a parameter needs no consent of the nodes. Only the values of such
// parameters are shown.
func IsOpen(name string) bool { return open[name] }

// IsPerNode reports whether no order may set a parameter. Its value may differ between nodes.
func IsPerNode(name string) bool { return refusal(name) != "" }

// Shown returns a value as clients and logs may see it.
func Shown(name, value string) string {
	if IsOpen(name) || value == "" {
		return value
	}
	return Hidden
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
	if least, ok := floors[name]; ok {
		// PostgreSQL would read a leading 0 as octal, and the companion compares these values as decimals.
		if n, err := strconv.ParseInt(value, 10, 32); err != nil || n < least || strconv.FormatInt(n, 10) != value {
			return fmt.Errorf("%s must be a decimal number of at least %d, which the companions need", name, least)
		}
	}
	return nil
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
	return IsOpen(name) || !IsPerNode(name) && slices.ContainsFunc(p.Parameters, func(pattern string) bool {
		prefix, wild := strings.CutSuffix(strings.ToLower(pattern), "*")
		return name == prefix || wild && strings.HasPrefix(name, prefix)
	})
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

// quoted matches what PostgreSQL's messages put in quotes.
var quoted = regexp.MustCompile(`"[^"]*"`)

// Scrub removes the hidden values of parameters from a message of PostgreSQL. A message may also
// quote a part of a value, such as one library of a list.
func Scrub(message string, parameters map[string]string) string {
	for name, value := range parameters {
		if Shown(name, value) != Hidden {
			continue
		}
		if len(value) >= 4 { // shorter ones, such as "on", are parts of other words
			message = strings.ReplaceAll(message, value, Hidden)
		}
		message = quoted.ReplaceAllStringFunc(message, func(text string) string {
			if part := strings.Trim(text, `"`); part != "" && strings.Contains(value, part) {
				return Hidden
			}
			return text
		})
	}
	return message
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
