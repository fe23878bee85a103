package openapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// A Schema describes a JSON value.
type Schema struct {
	Ref        string             `json:"$ref"`
	Type       Kinds              `json:"type"`
	Properties map[string]*Schema `json:"properties"`
	Required   []string           `json:"required"`
	Additional *Additional        `json:"additionalProperties"`
	Items      *Schema            `json:"items"`
	Examples   []string           `json:"examples"`

	whole any // with all keywords
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *Schema) UnmarshalJSON(text []byte) error {
	type fields Schema
	err := errors.Join(json.Unmarshal(text, (*fields)(s)), json.Unmarshal(text, &s.whole))
	closed(s.whole)
	return err
}

// Kinds are the types that a value may have. The JSON form of Kinds is a string or a list of
// strings.
type Kinds []string

// UnmarshalJSON implements json.Unmarshaler.
func (k *Kinds) UnmarshalJSON(text []byte) error {
	var one string
	if json.Unmarshal(text, &one) == nil {
		*k = Kinds{one}
		return nil
	}
	return json.Unmarshal(text, (*[]string)(k))
}

// Additional describes the properties that a schema does not list. In JSON Schema, a nil
// *Additional allows any such property. A nil Schema allows none. Otherwise the values must match
// Schema.
type Additional struct{ Schema *Schema }

// UnmarshalJSON implements json.Unmarshaler.
func (a *Additional) UnmarshalJSON(text []byte) error {
	if string(text) == "false" {
		return nil
	}
	return json.Unmarshal(text, &a.Schema)
}

// resolve returns the schema that s refers to, or s if it is not a reference.
func (d *Description) resolve(s *Schema) *Schema {
	if s == nil {
		return nil
	}
	if name, ok := strings.CutPrefix(s.Ref, "#/components/schemas/"); ok {
		return d.Components.Schemas[name]
	}
	return s
}

// CheckJSON returns the differences between a JSON text and its schema. It is stricter than JSON
// Schema: it reports each property that the schema does not list.
func (d *Description) CheckJSON(s *Schema, text []byte) []string {
	schemas := map[string]any{}
	for name, named := range d.Components.Schemas {
		schemas[name] = named.whole
	}
	c := jsonschema.NewCompiler()
	c.AssertFormat()
	err := c.AddResource("urn:helios", map[string]any{"components": map[string]any{"schemas": schemas}, "allOf": []any{s.whole}})
	schema, invalid := c.Compile("urn:helios")
	value, malformed := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err = errors.Join(err, invalid, malformed); err == nil {
		err = schema.Validate(value)
	}
	if err != nil {
		return []string{fmt.Sprintf("%v in %s", err, text)}
	}
	return nil
}

// closed makes each schema with properties in a JSON value forbid other properties, unless the
// schema describes them.
func closed(value any) {
	if object, ok := value.(map[string]any); ok {
		for _, inner := range object {
			closed(inner)
		}
		if object["properties"] != nil && object["additionalProperties"] == nil {
			object["additionalProperties"] = false
		}
	}
}
