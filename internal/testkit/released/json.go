package released

import (
	"cmp"
	"go/ast"
	"go/types"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// JSONFields returns the JSON fields of every struct with a json tag, exported or not. The name of
// an entry consists of the Go type and the JSON field. The type of an entry is the field's JSON
// type. A type that has moved keeps the name that it has in goNames, the released list of [GoNames].
func JSONFields(packages []Package, goNames Entries) Entries {
	all, moved := Entries{}, movedTypes(packages, goNames)
	for _, p := range packages {
		if short(p.Types.Path()) == "server/internal/page" { // only the page of the same binary reads its JSON
			continue
		}
		for _, o := range p.Info.Defs {
			name, ok := o.(*types.TypeName)
			if !ok || name.IsAlias() {
				continue
			}
			s, ok := name.Type().Underlying().(*types.Struct)
			if !ok || !isTagged(s) {
				continue
			}
			for field, kind := range fieldsOf(s, moved) {
				all[typeName(name.Type(), moved)+" "+field] = kind
			}
		}
	}
	return all
}

// typeName returns the name of a type in the lists. The map moved comes from movedTypes.
func typeName(t types.Type, moved map[string]string) string {
	return cmp.Or(moved[typeText(t)], types.TypeString(t, func(p *types.Package) string { return short(p.Path()) }))
}

// isTagged reports whether a struct has a json tag.
func isTagged(s *types.Struct) bool {
	for i := range s.NumFields() {
		if _, tagged := reflect.StructTag(s.Tag(i)).Lookup("json"); tagged {
			return true
		}
	}
	return false
}

// fieldsOf returns the fields of a struct by their JSON names, including those of embedded structs.
func fieldsOf(s *types.Struct, moved map[string]string) map[string]string {
	own, embedded := map[string]string{}, map[string]string{}
	for i := range s.NumFields() {
		f := s.Field(i)
		tag := reflect.StructTag(s.Tag(i)).Get("json")
		name, options, _ := strings.Cut(tag, ",")
		inner, isStruct := pointed(f.Type()).Underlying().(*types.Struct)
		switch {
		case tag == "-":
		case f.Embedded() && isStruct && name == "":
			maps.Copy(embedded, fieldsOf(inner, moved))
		case f.Exported() && slices.Contains(strings.Split(options, ","), "string"):
			own[cmp.Or(name, f.Name())] = "string"
		case f.Exported():
			own[cmp.Or(name, f.Name())] = jsonType(f.Type(), moved)
		}
	}
	maps.Copy(embedded, own)
	return embedded
}

// jsonType returns the JSON type that encoding/json writes for a Go type. For a struct, it returns
// the name of the Go type if users can see this type, else "object".
func jsonType(t types.Type, moved map[string]string) string {
	t = types.Unalias(pointed(t))
	named := typeName(t, moved)
	switch {
	case has(t, "MarshalJSON") && mayBeRenamed(named):
		return "any"
	case has(t, "MarshalJSON"):
		return named
	case has(t, "MarshalText"):
		return "string"
	}
	switch under := t.Underlying().(type) {
	case *types.Basic:
		switch {
		case under.Info()&types.IsString != 0:
			return "string"
		case under.Info()&types.IsBoolean != 0:
			return "boolean"
		}
		return "number"
	case *types.Slice:
		if types.Identical(under.Elem(), types.Typ[types.Byte]) {
			return "string"
		}
		return "[]" + jsonType(under.Elem(), moved)
	case *types.Array:
		return "[]" + jsonType(under.Elem(), moved)
	case *types.Map:
		return "map of " + jsonType(under.Elem(), moved)
	case *types.Struct:
		if mayBeRenamed(named) {
			return "object"
		}
		return named
	default:
		return "any"
	}
}

// has() reports whether a type, or a pointer to it, has a method.
func has(t types.Type, method string) bool {
	o, _, _ := types.LookupFieldOrMethod(t, true, nil, method)
	_, ok := o.(*types.Func)
	return ok
}

// mayBeRenamed reports whether users cannot see the Go type with this short name, such as
// cmd/helios.answer or internal/companion/certs.Certificate.
func mayBeRenamed(name string) bool {
	dot := strings.LastIndex(name, ".")
	return dot < 0 || isInternal(name[:dot]) || strings.HasPrefix(name, "cmd/") || !ast.IsExported(name[dot+1:])
}

// KeepRenamed prepares the entries of the current code for [Compare]. A Go type that users cannot
// see may be renamed or moved. If such a type has disappeared, and another type has all its fields,
// KeepRenamed adds the released fields to the result. Compare then finds no difference.
func KeepRenamed(released, now Entries) Entries {
	before, after := byType(released), byType(now)
	kept := maps.Clone(now)
	for typ, fields := range before {
		if after[typ] != nil || !mayBeRenamed(typ) {
			continue
		}
		for _, candidate := range after {
			if contains(candidate, fields) {
				for field, kind := range fields {
					kept[typ+" "+field] = kind
				}
				break
			}
		}
	}
	return kept
}

// byType groups JSON fields by their Go type.
func byType(fields Entries) map[string]map[string]string {
	groups := map[string]map[string]string{}
	for name, kind := range fields {
		typ, field, _ := strings.Cut(name, " ")
		if groups[typ] == nil {
			groups[typ] = map[string]string{}
		}
		groups[typ][field] = kind
	}
	return groups
}

// contains() reports whether the map all has every field of the map some, with the same type.
func contains(all, some map[string]string) bool {
	for field, kind := range some {
		if all[field] != kind {
			return false
		}
	}
	return true
}
