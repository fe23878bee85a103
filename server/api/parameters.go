package api

import (
	"context"
	"net/http"
)

// Parameters are the parameters of PostgreSQL that the cluster stores, and what the nodes make of them.
// A value that may be a secret is replaced by a text that begins with "(hidden".
type Parameters struct {
	Parameters []Parameter `json:"parameters"` // sorted by name
	// Differences are the other parameters whose values differ between the nodes, sorted by name.
	Differences []Difference `json:"differences"`
	// Pending are the nodes that need a restart to apply all values.
	Pending []string   `json:"pending_restart"`
	Unknown []NodeNote `json:"unknown"` // nodes that could not be asked
}

// A Parameter is a parameter of PostgreSQL that the cluster stores.
type Parameter struct {
	Name  string     `json:"name"`
	Value string     `json:"value"`
	Nodes []NodeNote `json:"nodes"` // the nodes on which the value is not in effect
}

// A NodeNote says why a node differs from the cluster.
type NodeNote struct {
	Node    string `json:"node"`
	Value   string `json:"value,omitempty"` // in effect on the node, if the note is about a parameter
	Reason  string `json:"reason"`
	Pending bool   `json:"pending_restart,omitempty"` // a restart removes the difference
}

// A Difference is a parameter with several values in the cluster.
type Difference struct {
	Name   string            `json:"name"`
	Values map[string]string `json:"values"` // by node
}

// A ParametersPatch changes some parameters and keeps the others.
type ParametersPatch struct {
	Set   map[string]string `json:"set,omitempty"`
	Reset []string          `json:"reset,omitempty"` // the nodes' own values apply again
}

// HBA contains the rules of pg_hba.conf that the cluster stores.
type HBA struct {
	Rules []string   `json:"rules"` // in their order, without the values of options that may be secrets
	Nodes []NodeNote `json:"nodes"` // the nodes that lack the rules, or could not be asked
}

// An HBAPatch removes and adds rules of pg_hba.conf.
type HBAPatch struct {
	Add    []string `json:"add,omitempty"`
	Remove []string `json:"remove,omitempty"` // as they were added, or as [HBA] shows them
	First  bool     `json:"first,omitempty"`  // Add goes before the stored rules, not after them
}

// A Configured is a [Cluster] that stores parameters and rules for PostgreSQL. Its methods ask all nodes.
type Configured interface {
	Parameters(ctx context.Context) (*Parameters, error)
	HBA(ctx context.Context) (*HBA, error)
}

// parameterRoutes returns the routes for parameters and for the rules of pg_hba.conf.
func parameterRoutes() []route {
	return []route{
		configuredRoute("/v1/parameters", Configured.Parameters),
		orderRoute(http.MethodPatch, "/v1/parameters", withBody(readParameters)),
		dryRunRoute(http.MethodPatch, "/v1/parameters", withBody(readParameters)),
		configuredRoute("/v1/hba", Configured.HBA),
		orderRoute(http.MethodPatch, "/v1/hba", withBody(readHBA)),
		dryRunRoute(http.MethodPatch, "/v1/hba", withBody(readHBA)),
	}
}

func configuredRoute[T any](path string, ask func(Configured, context.Context) (*T, error)) route {
	return route{method: http.MethodGet, path: path, access: accessRead, serve: func(h *Handler, w http.ResponseWriter, r *http.Request) error {
		if h.configured == nil {
			return &Error{Code: CodeRefused, Message: "this companion stores no configuration for PostgreSQL"}
		}
		answer, err := ask(h.configured, r.Context())
		if err == nil {
			writeJSON(w, r, http.StatusOK, answer)
		}
		return err
	}}
}

func readParameters(o *Order, b ParametersPatch) error {
	if len(b.Set)+len(b.Reset) == 0 {
		return &Error{Code: CodeBadRequest, Message: "the request contains no parameter", Hint: `example: {"set": {"work_mem": "16MB"}}`}
	}
	o.Parameters = &b
	return nil
}

func readHBA(o *Order, b HBAPatch) error {
	if len(b.Add)+len(b.Remove) == 0 {
		return &Error{Code: CodeBadRequest, Message: "the request contains no rule", Hint: `example: {"add": ["hostssl shop app 10.0.0.0/8 scram-sha-256"]}`}
	}
	o.HBA = &b
	return nil
}
