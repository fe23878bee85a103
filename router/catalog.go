package router

import (
	"maps"
	"strings"
	"unicode/utf8"
)

// NameKind is the kind of a name in an SQL text.
type NameKind uint8

const (
	// FunctionName is the name of a function or aggregate.
	FunctionName NameKind = iota
	// RelationName is the name of a table, view, sequence or type.
	RelationName
	// OperatorName is an operator, such as ===.
	OperatorName
	// AttributeName is the name after a dot. It is usually a column, but t.f may also mean f(t).
	AttributeName

	nameKinds
)

// A Name is a name whose meaning only PostgreSQL's catalog shows. It is in the form of the
// catalog, without a schema.
type Name struct {
	Kind NameKind
	Text string
}

// harm says what the execution of an object may do. A larger value is worse.
type harm uint8

const (
	absent   harm = iota // there is no such object
	harmless             // it only reads data that is equal on all servers
	perNode              // it reads something that differs between servers
	mayWrite             // it may write, or may use state of the server session
)

// An assessment is what a Catalog knows of a name.
type assessment struct {
	harm   harm
	reason string // for Statement.Reason; "" if harmless or absent
}

// A Catalog says what the functions, views and operators of a database do, as far as an [Inquiry]
// has looked them up. A Catalog does not change: an Inquiry makes a new one.
//
// A name may mean several objects, because functions can be overloaded and the search_path is not
// known. The Catalog keeps the worst of them. The driver uses [Catalog.With] instead of an Inquiry.
type Catalog struct {
	reads, writes map[string]bool                  // names from the configuration, in lower case, with or without a schema
	known         [nameKinds]map[string]assessment // by name, and by schema.name

	generation uint64
	facts      func(Use) (Fact, bool) // replaces known; nil unless the catalog is a result of With
}

// NewCatalog returns a catalog that knows only the given functions. Functions in reads count as
// reading, and functions in writes as writing, whatever the database says. A name without a schema
// applies to all schemas. Case does not matter.
func NewCatalog(reads, writes []string) *Catalog {
	return &Catalog{reads: lowerSet(reads), writes: lowerSet(writes)}
}

func lowerSet(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[strings.ToLower(name)] = true
	}
	return set
}

// Equal reports whether c and other know the same.
func (c *Catalog) Equal(other *Catalog) bool {
	for kind := range c.known {
		if !maps.Equal(c.known[kind], other.known[kind]) {
			return false
		}
	}
	return maps.Equal(c.reads, other.reads) && maps.Equal(c.writes, other.writes)
}

// Doubt returns the catalog for the time after a change of the schema, until the database was asked
// again. It no longer knows which objects are harmless, but still knows which ones are not.
func (c *Catalog) Doubt() *Catalog {
	doubtful := &Catalog{reads: c.reads, writes: c.writes}
	for kind, known := range c.known {
		doubtful.known[kind] = maps.Clone(known)
		maps.DeleteFunc(doubtful.known[kind], func(_ string, v assessment) bool { return v.harm <= harmless })
	}
	return doubtful
}

// find returns what is known of a name. schema is "" if the text has none. The result is false if
// the database was not asked for the name yet.
func (c *Catalog) find(kind NameKind, schema, name string) (assessment, bool) {
	v, asked := c.known[kind][name]
	if schema != "" && asked {
		v = c.known[kind][schema+"."+name]
	}
	return v, asked
}

// configured returns the assessment of the configuration on a function. If the text has no schema, the
// name may mean a function in any schema. It then counts as writing if write_functions has the name
// in any schema.
func (c *Catalog) configured(schema, name string) (assessment, bool) {
	if len(c.reads) == 0 && len(c.writes) == 0 {
		return assessment{}, false
	}
	name, qualified := strings.ToLower(name), strings.ToLower(schema+"."+name)
	switch {
	case c.writes[qualified], c.writes[name], schema == "" && hasSuffix(c.writes, "."+name):
		return assessment{mayWrite, "function " + name + " is in write_functions"}, true
	case c.reads[qualified], c.reads[name]:
		return assessment{harm: harmless}, true
	}
	return assessment{}, false
}

// hasSuffix reports whether a name in set ends with suffix.
func hasSuffix(set map[string]bool, suffix string) bool {
	for name := range set {
		if strings.HasSuffix(name, suffix) {
			return true
		}
	}
	return false
}

// note adds what is known of an object. If the name is already known, the worse assessment counts.
func (c *Catalog) note(kind NameKind, name string, v assessment) {
	if c.known[kind] == nil {
		c.known[kind] = make(map[string]assessment)
	}
	if old, known := c.known[kind][name]; !known || v.harm > old.harm {
		c.known[kind][name] = v
	}
}

// catalogName returns an identifier of an SQL text in the form of the catalog. It removes the quotes
// of a quoted identifier, converts any other identifier to lower case, and truncates both
// (downcase_truncate_identifier in parser/scansup.c).
func catalogName(s string) string {
	if len(s) > 1 && s[0] == '"' {
		s = strings.ReplaceAll(s[1:len(s)-1], `""`, `"`)
	} else {
		s = lowerASCII(s)
	}
	if len(s) <= maxName {
		return s
	}
	end := maxName
	for end > 0 && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end]
}

// lowerASCII converts the ASCII letters of s to lower case.
func lowerASCII(s string) string {
	for i := range len(s) {
		if 'A' <= s[i] && s[i] <= 'Z' {
			lower := []byte(s)
			for ; i < len(lower); i++ {
				if 'A' <= lower[i] && lower[i] <= 'Z' {
					lower[i] |= 0x20
				}
			}
			return string(lower)
		}
	}
	return s
}
