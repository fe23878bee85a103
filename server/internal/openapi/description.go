package openapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
)

// A Description is an OpenAPI document.
type Description struct {
	Paths      map[string]map[string]Operation `json:"paths"` // by path, then by lower-case method
	Components struct {
		Responses map[string]Body    `json:"responses"`
		Schemas   map[string]*Schema `json:"schemas"`
	} `json:"components"`
}

// An Operation is one method of one path.
type Operation struct {
	Tags        []string        `json:"tags"`
	Parameters  []Parameter     `json:"parameters"`
	RequestBody *Body           `json:"requestBody"`
	Responses   map[string]Body `json:"responses"` // by status, or "default"
}

// A Parameter is a parameter in a path or a query.
type Parameter struct {
	Name   string  `json:"name"`
	In     string  `json:"in"`
	Schema *Schema `json:"schema"`
}

// A Body is the body of a request or a response.
type Body struct {
	Ref     string           `json:"$ref"`
	Content map[string]Media `json:"content"` // by media type
}

// A Media is a body with one media type.
type Media struct {
	Schema *Schema `json:"schema"`
}

// Parse parses an OpenAPI document.
func Parse(document []byte) (*Description, error) {
	d := new(Description)
	return d, json.Unmarshal(document, d)
}

// Routes returns "GET /path" for every operation, in no particular order.
func (d *Description) Routes() []string {
	var all []string
	for path, operations := range d.Paths {
		for method := range operations {
			all = append(all, strings.ToUpper(method)+" "+path)
		}
	}
	return all
}

// CheckAnswer returns the differences between a response and its description. The parameter path is
// a key of d.Paths.
func (d *Description) CheckAnswer(method, path string, resp *http.Response, body []byte) []string {
	o, ok := d.Paths[path][strings.ToLower(method)]
	if !ok {
		o.Responses = map[string]Body{"default": {Ref: "#/components/responses/Error"}}
	}
	kind, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
	s := d.answer(o, resp.StatusCode).Content[kind].Schema
	switch {
	case s == nil:
		return []string{fmt.Sprintf("%s of type %q is not described", resp.Status, kind)}
	case method == http.MethodOptions || method == http.MethodHead:
		if len(body) > 0 {
			return []string{fmt.Sprintf("the response has a body, want none: %s", body)}
		}
		return nil
	case kind == "text/plain":
		return nil
	}
	return d.CheckJSON(s, body)
}

// answer returns the description of an operation's response with this status.
func (d *Description) answer(o Operation, status int) Body {
	b, ok := o.Responses[fmt.Sprint(status)]
	if !ok {
		b = o.Responses["default"]
	}
	if name, found := strings.CutPrefix(b.Ref, "#/components/responses/"); found {
		return d.Components.Responses[name]
	}
	return b
}
