package dsn

import (
	"maps"
	"regexp"
	"strings"
)

// Prefix may stand before a key of helios. Other drivers pass such a key to the server, which accepts any name with a
// dot. So one connection string serves both.
const Prefix = "helios."

// prefixedOption is such a key in the parameter options, the only place where libpq accepts it.
var prefixedOption = regexp.MustCompile(`(?:^|\s+)(?:-c\s*|--)helios\.(\w+)=(\S*)`)

// TakePrefixed replaces the keys with [Prefix] for which isOwn is true by those without it.
func (p Pairs) TakePrefixed(isOwn func(key string) bool) {
	for _, found := range prefixedOption.FindAllStringSubmatch(p["options"], -1) {
		if !isOwn(found[1]) {
			continue
		}
		p[found[1]] = found[2]
		p["options"] = strings.Replace(p["options"], found[0], "", 1)
		if strings.TrimSpace(p["options"]) == "" {
			delete(p, "options")
		}
	}
	for key, value := range maps.Clone(p) {
		if own, ok := strings.CutPrefix(key, Prefix); ok && isOwn(own) {
			p[own] = value
			delete(p, key)
		}
	}
}
