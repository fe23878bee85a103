package catalog

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// This file tells a developer which object keeps a read on the primary. No route depends on it.

// notes explain the fact of one name. They are immutable.
type notes struct {
	class               offload.Cause     // why the class is not Read
	readsAll, writesAll offload.Cause     // why the tables are not known
	module              offload.Cause     // code in C that hides the tables of all statements
	tables              map[uint32]string // names of the tables that are read, by OID
}

// A hop is an object on the way from a name to the current object.
type hop struct {
	label  string  // such as "view offers"
	object *object // nil unless it is a relation, a function or a type
}

// isVolatile is the weakest cause for the class Write: any other one would remain after its remedy.
const isVolatile = " is volatile"

// Remedies for causes in the catalog. NAME stands for the current object.
const (
	declareStable = "if it only reads, run ALTER FUNCTION NAME STABLE"
	vouch         = "if it only reads, add NAME to the key read_functions"
	avoidDynamic  = "write its statements in plain SQL or PL/pgSQL, without EXECUTE and DDL"
)

// maxHops is the number of objects on the way that a cause names.
const maxHops = 4

// cause describes the current object. what completes a sentence about it.
func (w *walk) cause(what, remedy string) offload.Cause {
	if len(w.path) == 0 {
		return offload.Cause{Text: "a name" + what}
	}
	last := w.path[len(w.path)-1]
	var through []string
	for _, h := range w.path[:len(w.path)-1] {
		if n := len(through); n > 0 && strings.HasSuffix(h.label, " of "+through[n-1]) { // a policy or a trigger names its table
			through = through[:n-1]
		}
		through = append(through, h.label)
	}
	if n := len(through); n > maxHops {
		through = slices.Replace(through, maxHops-1, n-1, "…")
	}
	c := offload.Cause{Text: last.label + what}
	if len(through) > 0 {
		c.Text += " (through " + strings.Join(through, ", ") + ")"
	}
	if last.object != nil {
		c.Remedy = strings.ReplaceAll(remedy, "NAME", quoted(last.object.schema)+"."+quoted(last.object.name))
	}
	return c
}

var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)

// quoted returns a name as SQL needs it.
func quoted(name string) string {
	if plainName.MatchString(name) {
		return name
	}
	return pgx.Identifier{name}.Sanitize()
}

// enter calls f with h at the end of the path. The innermost object that hides tables becomes the cause of that.
func (w *walk) enter(h hop, f func()) {
	w.path = append(w.path, h)
	readsAll, writesAll := w.readsAll, w.writesAll
	f()
	w.blame(!readsAll && w.readsAll, !writesAll && w.writesAll, " may use any table", "")
	w.path = w.path[:len(w.path)-1]
}

// blame makes the current object the cause of unknown tables, unless there is one.
func (w *walk) blame(reads, writes bool, what, remedy string) {
	if reads && w.notes.readsAll.Text == "" {
		w.notes.readsAll = w.cause(what, remedy)
	}
	if writes && w.notes.writesAll.Text == "" {
		w.notes.writesAll = w.cause(what, remedy)
	}
}

// tableNames returns the names of the tables that the walk has read.
func (w *walk) tableNames() map[uint32]string {
	names := map[uint32]string{}
	for _, oid := range w.reads {
		if o := w.objects[key{kind: relation, oid: oid}]; o != nil {
			names[oid] = o.name
		}
	}
	return names
}

// firstNote returns the first result of pick for the names of stmt that is not zero.
func firstNote[T comparable](stmt *router.Statement, pick func(*notes) T) (found T) {
	for _, source := range stmt.Sources() {
		if n := entryOf(source).notes.Load(); n != nil {
			found = cmp.Or(found, pick(n))
		}
	}
	return found
}

// RemedyFor returns the remedy for stmt.Reason if the catalog is its source, and otherwise "".
func RemedyFor(stmt *router.Statement) string {
	return firstNote(stmt, func(n *notes) string {
		if !strings.HasSuffix(stmt.Reason, n.class.Text) {
			return ""
		}
		return n.class.Remedy
	})
}

// WhyReadsAll returns the object because of which stmt may read any table. The result is zero if it is not known.
func WhyReadsAll(stmt *router.Statement) offload.Cause {
	return firstNote(stmt, func(n *notes) offload.Cause { return n.readsAll })
}

// WhyWritesAll is like WhyReadsAll, for the tables that stmt writes.
func WhyWritesAll(stmt *router.Statement) offload.Cause {
	return firstNote(stmt, func(n *notes) offload.Cause { return n.writesAll })
}

// TableName returns the name of a table in stmt.Footprint.Reads, or "".
func TableName(stmt *router.Statement, oid uint32) string {
	return firstNote(stmt, func(n *notes) string { return n.tables[oid] })
}

// UnknownModule returns the code in C because of which each statement may use any table. The result is zero if none is known.
func (c *Catalog) UnknownModule() (module offload.Cause) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.names[name{Reference: router.Reference{Name: router.Name{Kind: router.OperatorName, Text: builtInCasts}}}]; e != nil {
		if n := e.notes.Load(); n != nil {
			return n.module
		}
	}
	return module
}

// HasUntrackedTable reports whether a look-up has found that stmt may depend on further files than it could list.
func HasUntrackedTable(stmt *router.Statement) bool {
	return slices.ContainsFunc(stmt.Sources(), func(source any) bool {
		f := entryOf(source).files.Load()
		return f != nil && f.all
	})
}

// LastWritten returns the table of stmt that has the newest commit in a tracker. The name is "" if none is known to be newer than
// the floor.
func LastWritten(stmt *router.Statement, of *tracker.Positions) (table string, at wal.LSN) {
	at = of.Floor()
	for _, source := range stmt.Sources() {
		if f := entryOf(source).files.Load(); f != nil {
			for bucket, name := range f.tables {
				if last := of.Last(bucket); last > at {
					table, at = name, last
				}
			}
		}
	}
	return table, at
}
