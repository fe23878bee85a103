package router

import (
	"strings"
)

// A RouteError names the node on which a statement failed. Errors that PostgreSQL returned
// are not wrapped in it. Applications use it as helios.RouteError.
type RouteError struct {
	Node string // name of the node; "" if no node was chosen
	Sent bool   // whether the node may have received a part of the statement
	Err  error
}

// Error names the node and what happened there.
func (e *RouteError) Error() string {
	text := strings.TrimPrefix(strings.ReplaceAll(e.Err.Error(), ": helios: ", ": "), "helios: ") // the prefix is added once, below
	if e.Node == "" || strings.HasPrefix(text, "node "+e.Node+": ") {
		return "helios: " + text
	}
	return "helios: node " + e.Node + ": " + text
}

// Unwrap returns what happened.
func (e *RouteError) Unwrap() error { return e.Err }
