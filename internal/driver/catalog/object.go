package catalog

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/router"
)

// firstUserOID is the first OID that initdb does not assign (FirstNormalObjectId in transam.h).
const firstUserOID = 16384

// A kind is a letter by which the query knows what a key means.
type kind byte

const (
	relation kind = 'r'
	function kind = 'f'
	dataType kind = 't'

	nameKinds = "FROA" // for each router.NameKind
)

// kindNames has the words for the kinds in the reason of a route.
var kindNames = map[kind]string{relation: "relation", function: "function", dataType: "type"}

// A key names something that the query can look up: an object by its OID, or the objects with a name.
type key struct {
	kind kind
	oid  uint32 // 0 for a name
	name name
}

// isBuiltIn reports whether initdb has made the object, so that it does not change.
func (k key) isBuiltIn() bool { return k.oid != 0 && k.oid < firstUserOID }

func keyOf(n name) key {
	n.events = 0
	return key{kind: kind(nameKinds[n.Kind]), name: n}
}

// Names of operators that the query answers with calls that no text names. No real operator has such a name.
const (
	builtInCasts = "::"    // the casts between built-in types, and the database's code in C; the router adds it to each statement
	anyType      = "::any" // the casts, checks and operator classes of all types
)

// An object is the answer for a key. The zero object does not exist.
type object struct {
	stamp        string // changes with the object
	schema, name string
	flags        string // see the constants below
	onUse        links  // what a query does that uses it
	onChange     links  // what a statement does in addition if the object is its target

	language string       // of a function
	uses     []router.Use // in the body of a function in SQL or PL/pgSQL
	opaque   string       // what the driver cannot analyse; "" for nothing
}

// Flags of an object. A relation also has its relkind, and a function its provolatile.
const (
	flagUnlogged  = "U" // or temporary
	flagExtension = "X"
	flagAlias     = "A" // the function is another name for a built-in one that is not immutable
	flagCrowded   = "M" // the table has more than maxPartitions partitions, and its links lack them
	flagOwnPath   = "P" // the function runs with another search_path or role than its caller
)

func (o *object) has(flag string) bool { return strings.Contains(o.flags, flag) }

func (o *object) isCompiled() bool { return o.language == "c" || o.language == "internal" }

// isPure reports whether a compiled function depends only on its arguments.
func (o *object) isPure() bool { return o.has("i") && !o.has(flagAlias) }

// links are the objects that stored expressions and queries refer to.
type links struct {
	relations, parents, children, functions, types []uint32

	// The object has values of the types in held, and may call the functions in implied. See step.implied.
	held, implied []uint32

	triggers []trigger
	buckets  []tracker.Bucket // of the files of the relation itself, or of the catalogs that were rewritten

	modules  []module // that of a function, or those of all functions in C
	preloads []module // the libraries that the server loads by itself

	modifies bool // there is an INSERT, UPDATE, DELETE or MERGE
	locks    bool // there is a FOR UPDATE or the like
	xmax     bool // it reads that system column, which a lock on the row changes
	many     bool // a name has so many objects that plain tables were left out
	tooMany  bool // even without them
}

// A trigger calls a function, or carries out the action of a foreign key on another table.
type trigger struct {
	on     router.Events
	target key
	does   router.Events // to the other table
}

// allEvents is for a write of unknown kind.
const allEvents = router.Inserts | router.Deletes | router.Updates

// newObject reads a row of the query, without its first column.
func newObject(row [][]byte) *object {
	o := &object{stamp: string(row[0]), schema: string(row[1]), name: string(row[2]), flags: string(row[3]), language: string(row[6])}
	o.onUse, o.onChange = readLinks(string(row[4])), readLinks(string(row[5]))
	o.uses, o.opaque = router.Uses(string(row[7]))
	if max(len(row[4]), len(row[5]), len(row[7])) >= maxDefinition {
		o.opaque = "a definition that is too long to check"
	}
	return o
}

// readLinks reads node trees in the format of outfuncs.c, such as {RANGETBLENTRY … :relid 16385 …}. Names in
// them may look like fields, which adds links but hides none. The query adds further links in the same format.
func readLinks(tree string) (l links) {
	for rest := tree; ; {
		var field string
		var found bool
		if _, rest, found = strings.Cut(rest, ":"); !found {
			break
		}
		field, rest = cutWord(rest)
		value, _ := cutWord(strings.TrimPrefix(rest, " "))
		l.add(field, value, rest)
	}
	for _, oids := range []*[]uint32{&l.relations, &l.parents, &l.children, &l.functions, &l.types, &l.held, &l.implied} {
		slices.Sort(*oids)
		*oids = slices.Compact(*oids)
	}
	return l
}

func cutWord(text string) (word, rest string) {
	end := strings.IndexAny(text, " :})")
	if end < 0 {
		end = len(text)
	}
	return text[:end], text[end:]
}

// add notes one field of a tree. rest is the text after its name.
func (l *links) add(field, value, rest string) {
	var list *[]uint32
	switch field {
	case "relid":
		list = &l.relations
	case "parent":
		list = &l.parents
	case "child":
		list = &l.children
	case "funcid", "opfuncid", "aggfnoid", "winfnoid":
		list = &l.functions
	case "resulttype":
		list = &l.types
	case "holds", "consttype", "funcresulttype", "row_typeid", "array_typeid", "typid":
		l.hold(value)
	case "funccoltypes", "coltypes": // a column definition list, as (o 23 16385)
		if oids, isList := strings.CutPrefix(rest, " (o "); isList {
			oids, _, _ = strings.Cut(oids, ")")
			for oid := range strings.FieldsSeq(oids) {
				l.hold(oid)
			}
		}
	case "maycall":
		list = &l.implied
	case "file":
		var database, file uint32
		if _, err := fmt.Sscanf(value, "%d/%d", &database, &file); err == nil && file != 0 {
			l.buckets = append(l.buckets, tracker.BucketOf(database, file))
		}
	case "module":
		l.modules = append(l.modules, parseModule(value))
	case "preload":
		l.preloads = append(l.preloads, parseModule("/"+value))
	case "fires":
		l.addTrigger(value, function, 0)
	case "deletes":
		l.addTrigger(value, relation, router.Deletes)
	case "updates":
		l.addTrigger(value, relation, router.Updates)
	case "commandType": // CmdType in nodes.h
		l.modifies = l.modifies || value != "1"
	case "varattno": // MaxTransactionIdAttributeNumber in sysattr.h
		l.xmax = l.xmax || value == "-4"
	case "hasForUpdate":
		l.locks = l.locks || value == "true"
	case "many":
		l.many, l.tooMany = true, l.tooMany || value == "true"
	}
	if list == nil {
		return
	}
	oid, _ := strconv.ParseUint(value, 10, 32) // anything else is no link
	switch {
	case oid == 0:
	case oid < firstUserOID && (field == "opfuncid" || field == "resulttype" || (field == "funcid" && harmlessCall.MatchString(rest))):
	default:
		*list = append(*list, uint32(oid))
	}
}

// addTrigger notes a trigger. value has the OID of its target and its tgtype, such as 16385/9.
func (l *links) addTrigger(value string, target kind, does router.Events) {
	oidText, typeText, _ := strings.Cut(value, "/")
	oid, _ := strconv.ParseUint(oidText, 10, 32)
	bits, _ := strconv.ParseUint(typeText, 10, 8)
	if oid != 0 {
		on := router.Events(bits>>2) & allEvents // TRIGGER_TYPE_INSERT, _DELETE and _UPDATE in pg_trigger.h
		l.triggers = append(l.triggers, trigger{on, key{kind: target, oid: uint32(oid)}, does})
	}
}

// hold notes a type unless it is built in.
func (l *links) hold(value string) {
	if oid, err := strconv.ParseUint(value, 10, 32); err == nil && oid >= firstUserOID {
		l.held = append(l.held, uint32(oid))
	}
}

// harmlessCall matches the fields of a FuncExpr of a built-in function if it is a cast (funcformat 1 or 2), or
// current_setting for a constant with a dot (byte 46), which names a setting of the application.
var harmlessCall = regexp.MustCompile(`^ \d+ :funcresulttype \d+ :funcretset \w+ :funcvariadic \w+ :funcformat [12] ` +
	`|^ (2077|3294) [^{]*\{CONST [^\[{}]*\[[^\]]* 46 `)
