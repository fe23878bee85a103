package openapi

import (
	"encoding"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Differences compares the schema with this name to the JSON form of a Go type. It reports fields
// that exist on only one side, and fields with different types. It also reports a field that is
// required in the schema but has omitempty in Go, or the reverse.
//
// The parameter input is true for a type into which helios only decodes JSON. In such a type a
// missing field gets its zero value, so Differences ignores which fields are required.
func (d *Description) Differences(name string, typ reflect.Type, input bool) []string {
	c := comparison{Description: d, input: input}
	c.compare(name, d.Components.Schemas[name], typ)
	return c.found
}

// A comparison collects differences.
type comparison struct {
	*Description

	input bool
	found []string
}

func (c *comparison) differ(format string, args ...any) {
	c.found = append(c.found, fmt.Sprintf(format, args...))
}

func (c *comparison) compare(at string, s *Schema, typ reflect.Type) {
	s = c.resolve(s)
	if s == nil {
		c.differ("%s: it has no schema", at)
		return
	}
	for typ.Kind() == reflect.Pointer {
		typ = typ.Elem()
	}
	want := jsonType(typ)
	if !slices.Contains(s.Type, want) {
		c.differ("%s: the schema has %s, but %v is %s", at, s.Type, typ, want)
		return
	}
	switch {
	case want == "array":
		c.compare(at+"[]", s.Items, typ.Elem())
	case want == "object" && typ.Kind() == reflect.Map:
		if s.Additional == nil {
			c.differ("%s: the schema allows any property, but %v is a map with one type of values", at, typ)
			return
		}
		c.compare(at+".*", s.Additional.Schema, typ.Elem())
	case want == "object":
		c.compareFields(at, s, typ)
	}
}

func (c *comparison) compareFields(at string, s *Schema, typ reflect.Type) {
	fields := fieldsOf(typ)
	for name, f := range fields {
		property, ok := s.Properties[name]
		if !ok {
			c.differ("%s: %v has %s, which is not described", at, typ, name)
			continue
		}
		if required := slices.Contains(s.Required, name); required == f.omitted && !c.input {
			c.differ("%s.%s: required is %v, but omitempty is %v", at, name, required, f.omitted)
		}
		switch {
		case !f.quoted:
			c.compare(at+"."+name, property, f.typ)
		case !slices.Contains(property.Type, "string"):
			c.differ("%s.%s: the schema has %s, but Go writes a string", at, name, property.Type)
		}
	}
	for name := range s.Properties {
		if _, ok := fields[name]; !ok {
			c.differ("%s: %s is described, but %v has no such field", at, name, typ)
		}
	}
}

type field struct {
	typ             reflect.Type
	omitted, quoted bool
}

// fieldsOf returns the fields of a struct by their JSON names, including fields of embedded structs
// that are not hidden.
func fieldsOf(typ reflect.Type) map[string]field {
	fields, inner := map[string]field{}, map[string]field{}
	for f := range typ.Fields() {
		tag := f.Tag.Get("json")
		name, options, _ := strings.Cut(tag, ",")
		switch {
		case f.Anonymous && tag == "":
			maps.Copy(inner, fieldsOf(f.Type))
		case name != "-" && f.IsExported():
			fields[name] = field{f.Type, strings.Contains(options, "omit"), strings.Contains(options, "string")}
		}
	}
	for name, f := range inner {
		if _, hidden := fields[name]; !hidden {
			fields[name] = f
		}
	}
	return fields
}

// jsonType returns the JSON type that encoding/json writes for a Go type.
func jsonType(typ reflect.Type) string {
	if typ.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return "string"
	}
	switch typ.Kind() { //nolint:exhaustive // all other kinds are integers
	case reflect.Struct, reflect.Map:
		return "object"
	case reflect.Slice:
		return "array"
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "boolean"
	case reflect.Float64:
		return "number"
	default:
		return "integer"
	}
}
