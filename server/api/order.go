package api

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

// orders returns the routes for operators.
func orders() []route {
	post := func(path string, read func(http.ResponseWriter, *http.Request) (Order, error)) route {
		return orderRoute(http.MethodPost, path, read)
	}
	switchover := withBody(func(o *Order, b Switchover) error { o.Switchover = &b; return nil })
	return []route{
		post("/v1/switchover", switchover), dryRunRoute(http.MethodPost, "/v1/switchover", switchover),
		post("/v1/failover", withBody(readFailover)),
		post("/v1/promote", withBody(func(o *Order, b Target) error { o.Promote = b.Node; return requireNode(b.Node) })),
		post("/v1/pause", withBody(func(o *Order, _ struct{}) error { o.Pause = new(true); return nil })),
		post("/v1/resume", withBody(func(o *Order, _ struct{}) error { o.Pause = new(false); return nil })),
		post("/v1/maintenance", withBody(func(o *Order, b Maintenance) error { o.Maintenance = &b; return requireNode(b.Node) })),
		post("/v1/reinit", withBody(func(o *Order, b Target) error { o.Reinit = b.Node; return requireNode(b.Node) })),
		post("/v1/reinit/force", withBody(func(o *Order, b Target) error { o.Reinit, o.ForceReinit = b.Node, true; return requireNode(b.Node) })),
		post("/v1/reinit/cancel", withBody(func(o *Order, b Target) error { o.CancelReinit = b.Node; return requireNode(b.Node) })),
		post("/v1/dismiss", withBody(readDismissal)),
		orderRoute(http.MethodPatch, "/v1/settings", withBody(readSettings)),
		orderRoute(http.MethodDelete, "/v1/nodes/{name}", func(_ http.ResponseWriter, r *http.Request) (Order, error) {
			return Order{Remove: r.PathValue("name")}, nil
		}),
	}
}

// orderRoute returns a route for an order. The function read decodes the order from the request.
func orderRoute(method, path string, read func(http.ResponseWriter, *http.Request) (Order, error)) route {
	return route{method: method, path: path, access: accessOrder, serve: func(h *Handler, w http.ResponseWriter, r *http.Request) error {
		o, err := read(w, r)
		if err != nil {
			return err
		}
		return h.do(w, r, o)
	}}
}

// withBody returns a function that decodes an order from a JSON body.
func withBody[T any](fill func(*Order, T) error) func(http.ResponseWriter, *http.Request) (Order, error) {
	return func(w http.ResponseWriter, r *http.Request) (o Order, err error) {
		var body T
		if err := decode(w, r, &body); err != nil {
			return o, err
		}
		return o, fill(&o, body)
	}
}

func readFailover(o *Order, b Failover) error {
	if b.AcceptLoss != "" && !b.Force {
		return &Error{Code: CodeBadRequest, Message: "accept_loss needs force"}
	}
	o.Failover = &b
	return nil
}

func readDismissal(o *Order, b Dismissal) error {
	if b.Slot == "" {
		return &Error{Code: CodeBadRequest, Message: `field "slot" is missing`}
	}
	o.DismissSlot = b.Slot
	return nil
}

func readSettings(o *Order, b SettingsPatch) error {
	if b == (SettingsPatch{}) {
		return &Error{Code: CodeBadRequest, Message: "the request contains no setting", Hint: `example: {"lease": "2s"}`}
	}
	o.Settings = &b
	return nil
}

// requireNode returns an error if node is empty.
func requireNode(node string) error {
	if node == "" {
		return &Error{Code: CodeBadRequest, Message: `field "node" is missing`}
	}
	return nil
}

// check validates an order against this companion's copy of the state, so that a typing
// error is found without the leader.
func (h *Handler) check(o Order) error {
	s := h.cfg.Cluster.State()
	nodes := []string{o.Promote, o.Reinit, o.CancelReinit, o.Remove}
	if o.Switchover != nil {
		nodes = append(nodes, o.Switchover.To)
	}
	if o.Failover != nil {
		nodes = append(nodes, o.Failover.To, o.Failover.AcceptLoss)
	}
	if o.Restart != nil {
		nodes = append(nodes, o.Restart.Node)
	}
	if o.Maintenance != nil {
		nodes = append(nodes, o.Maintenance.Node)
	}
	for _, node := range nodes {
		if _, ok := s.Member(node); node != "" && !ok {
			return &Error{Code: CodeNoSuchNode, Message: fmt.Sprintf("there is no node %q", node), Hint: "/v1/cluster lists the members"}
		}
	}
	if o.Settings != nil {
		_, err := o.Settings.Apply(settingsOf(s))
		return err
	}
	return nil
}

// do carries out an order and answers with its result.
func (h *Handler) do(w http.ResponseWriter, r *http.Request, o Order) error {
	if err := h.check(o); err != nil {
		return err
	}
	o.By = clientOf(r)
	ctx, cancel := context.WithTimeoutCause(r.Context(), h.cfg.OrderTimeout, lateError{h.cfg.OrderTimeout})
	defer cancel()
	begun := time.Now()
	err := h.cfg.Cluster.Do(ctx, o)
	if err != nil && ctx.Err() != nil && r.Context().Err() == nil {
		err = context.Cause(ctx)
	}
	outcome := "done"
	if err != nil {
		outcome = string(errorOf(err).Code)
	}
	h.cfg.Metrics.orders.WithLabelValues(o.Name(), outcome).Inc()
	h.cfg.Log.InfoContext(r.Context(), "order", "order", o.Name(), "by", o.By, "outcome", outcome, "took", time.Since(begun))
	if err != nil {
		return err
	}
	s := h.cfg.Cluster.State()
	writeJSON(w, r, http.StatusOK, Done{Order: o.Name(), Epoch: s.Epoch, Phase: phaseOf(s), Primary: s.Primary, Paused: s.Paused})
	return nil
}

// A lateError reports that an order took too long.
type lateError struct{ limit time.Duration }

// Error implements error.
func (e lateError) Error() string { return fmt.Sprintf("not done within %v", e.limit) }

// Is makes errors.Is(err, context.DeadlineExceeded) true.
func (e lateError) Is(target error) bool { return target == context.DeadlineExceeded }
