package router

import "strings"

// An Object is an entry of PostgreSQL's catalog that executes code when a query uses it.
type Object struct {
	Name
	Schema string
	// Volatile is set for functions that the catalog declares as VOLATILE.
	Volatile bool
	// PerNode is set if the contents differ between servers, as for sequences.
	PerNode bool
	// Definition is code that the object executes, in any language: the body of a function, the
	// query of a view, the policies of a table. It is "" if there is none, or if it cannot be read.
	Definition string
}

// An Inquiry finds out what the names in SQL texts do. It does no I/O: the caller asks the database
// for the names that Next returns, and passes the answer to Add, until Next returns no names. An
// Inquiry also follows the names in definitions, because a function declared as STABLE may call one
// that takes an advisory lock. A standby would execute it without an error.
//
// The driver does not use it, because it reads definitions as text. See [Catalog.With].
type Inquiry struct {
	base    *Catalog // only its configured functions are used
	asked   map[Name]bool
	next    []Name
	objects []inspected
	byName  map[Name][]int // indexes in objects
}

// An inspected object is an object with the result of reading its definition.
type inspected struct {
	Object
	assessment
	uses []Name
}

// maxAsked is the maximum number of names in one inquiry. An object whose definition leads further
// counts as writing.
const maxAsked = 20_000

const (
	// MaxVariants is the number of objects with one name that an inquiry looks at. If the database has
	// that many functions with one name, they count as writing.
	MaxVariants = 100
	// MaxDefinition is the number of bytes of a definition that an inquiry looks at. An object with a
	// longer definition counts as writing.
	MaxDefinition = 256 << 10
)

// Inquire begins an inquiry about names. Its result has the same configured functions as c.
func (c *Catalog) Inquire(names []Name) *Inquiry {
	q := &Inquiry{base: c, asked: make(map[Name]bool), byName: make(map[Name][]int)}
	q.want(names)
	return q
}

// want adds names to the next query, unless they were asked for already.
func (q *Inquiry) want(names []Name) {
	for _, name := range names {
		if !q.asked[name] && len(q.asked) < maxAsked {
			name.Text = strings.Clone(name.Text) // a substring would keep the whole definition in memory
			q.asked[name] = true
			q.next = append(q.next, name)
		}
	}
}

// Next returns the names for the next query to the database. There are none if the inquiry is
// complete.
func (q *Inquiry) Next() []Name {
	next := q.next
	q.next = nil
	return next
}

// Add adds objects that the database has for the names of the last query.
func (q *Inquiry) Add(objects ...Object) {
	for _, o := range objects {
		found := inspected{Object: o, assessment: assessment{harm: harmless}}
		configured, fixed := assessment{}, false
		if o.Kind == FunctionName {
			configured, fixed = q.base.configured(o.Schema, o.Text)
		}
		switch {
		case fixed:
			found.assessment = configured
		case o.Volatile:
			found.assessment = assessment{mayWrite, o.describe() + " is volatile"}
		case o.PerNode:
			found.assessment = assessment{perNode, o.describe() + ": a standby is up to 32 values ahead"}
		case len(o.Definition) >= MaxDefinition:
			found.assessment = assessment{mayWrite, o.describe() + " is too long to check"}
		default:
			found.inspect()
			q.want(found.uses)
		}
		q.byName[o.Name] = append(q.byName[o.Name], len(q.objects))
		q.objects = append(q.objects, found)
	}
}

// describe returns the kind and the name of the object.
func (o *Object) describe() string {
	return [nameKinds]string{"function ", "relation ", "operator ", "attribute "}[o.Kind] + o.Text
}

// inspect finds the names in the definition, and judges those that are built in.
func (o *inspected) inspect() {
	for _, name := range namesIn(o.Definition) {
		h, builtIn := builtInHarm(name)
		switch {
		case !builtIn:
			o.uses = append(o.uses, name)
		case h > o.harm:
			o.assessment = assessment{h, o.describe() + " uses " + name.Text}
		}
	}
}

// Catalog returns the result. Call it when Next returns no names.
func (q *Inquiry) Catalog() *Catalog {
	for q.spread() {
	}
	c := &Catalog{reads: q.base.reads, writes: q.base.writes}
	for name := range q.asked {
		v := assessment{}
		if q.crowded(name) {
			v = assessment{mayWrite, "function " + name.Text + " has too many variants to check"}
		}
		c.note(name.Kind, name.Text, v)
	}
	for i := range q.objects {
		o := &q.objects[i]
		c.note(o.Kind, o.Text, o.assessment)
		c.note(o.Kind, o.Schema+"."+o.Text, o.assessment)
	}
	return c
}

// spread makes each object at least as harmful as those that it uses. It returns false if nothing
// has changed.
func (q *Inquiry) spread() bool {
	changed := false
	for i := range q.objects {
		o := &q.objects[i]
		for _, name := range o.uses {
			if h := q.harmOf(name); h > o.harm {
				o.assessment, changed = assessment{h, o.describe() + " uses " + name.Text}, true
			}
		}
	}
	return changed
}

// crowded reports whether there may be more functions with that name than the inquiry has seen.
func (q *Inquiry) crowded(name Name) bool {
	return name.Kind == FunctionName && len(q.byName[name]) >= MaxVariants
}

// harmOf returns the worst that an object with that name does.
func (q *Inquiry) harmOf(name Name) harm {
	if !q.asked[name] || q.crowded(name) { // not asked: there were too many names
		return mayWrite
	}
	worst := absent
	for _, i := range q.byName[name] {
		worst = max(worst, q.objects[i].harm)
	}
	return worst
}

// builtInHarm returns what a function, view or operator of pg_catalog or of a common extension does.
// The result is false if name is none of them.
func builtInHarm(name Name) (harm, bool) {
	switch name.Kind {
	case OperatorName:
		return harmless, operators[name.Text]
	case RelationName:
		r := lookupRelation(name.Text)
		if r.reason == "" {
			return harmless, false
		}
		return perNode, true
	case FunctionName, AttributeName, nameKinds:
	}
	f := lookupFunction(name.Text, true)
	switch {
	case f == nil && strings.HasPrefix(name.Text, "pg_stat_get_"):
		return perNode, true
	case f == nil:
		return harmless, false
	case f.effect&(acts|usesState|setsLocal) != 0:
		return mayWrite, true
	case f.effect&asks != 0 && f.effect&readsSetting == 0:
		return perNode, true
	}
	return harmless, true
}
