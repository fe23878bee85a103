// Package openapi compares an HTTP API with its OpenAPI description, for tests. It compares
// responses with their schemas. It also compares the schemas with the Go types that encoding/json
// reads and writes.
package openapi
