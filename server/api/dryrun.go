package api

import (
	"context"
	"net/http"
	"strings"
)

// A Plan is the answer to a dry run: what an order would do now.
type Plan struct {
	Order string   `json:"order"` // see Order.Name
	Steps []string `json:"steps"` // for operators, in their order; empty if there is nothing to do
}

// A Planner is a [Cluster] that answers dry runs.
type Planner interface {
	// Plan returns the steps that Do would take for o, or the error with which Do would refuse it.
	// It changes nothing.
	Plan(ctx context.Context, o Order) ([]string, error)
}

// DryRunPath returns the path of the dry run of the order at path. A dry run has a path of its own,
// because a companion that does not know a flag could carry out the order.
func DryRunPath(path string) string { return "/v1/dry-run" + strings.TrimPrefix(path, "/v1") }

// dryRunRoute returns the route for the dry run of the order that orderRoute serves with the same
// arguments.
func dryRunRoute(method, path string, read func(http.ResponseWriter, *http.Request) (Order, error)) route {
	return route{method: method, path: DryRunPath(path), access: accessOrder, serve: func(h *Handler, w http.ResponseWriter, r *http.Request) error {
		o, err := read(w, r)
		if err != nil {
			return err
		}
		return h.plan(w, r, o)
	}}
}

// plan answers with the steps of an order.
func (h *Handler) plan(w http.ResponseWriter, r *http.Request, o Order) error {
	if h.planner == nil {
		return &Error{Code: CodeRefused, Message: "this companion answers no dry runs"}
	}
	if err := h.check(o); err != nil {
		return err
	}
	o.By = clientOf(r)
	ctx, cancel := context.WithTimeoutCause(r.Context(), h.cfg.OrderTimeout, lateError{h.cfg.OrderTimeout})
	defer cancel()
	steps, err := h.planner.Plan(ctx, o)
	if err != nil {
		return err
	}
	writeJSON(w, r, http.StatusOK, Plan{Order: o.Name(), Steps: append([]string{}, steps...)})
	return nil
}
