package client

import (
	"context"
	"net/http"

	"github.com/heliosdb/helios/server/api"
)

// Restart begins to restart PostgreSQL on one node after the other. It returns when the order is in the
// log. [Client.Cluster] shows its progress.
func (c *Client) Restart(ctx context.Context, r api.Restart) (*api.Done, error) {
	return c.post(ctx, "restart", r)
}

// PlanRestart returns the steps that [Client.Restart] would take.
func (c *Client) PlanRestart(ctx context.Context, r api.Restart) (*api.Plan, error) {
	return c.dryRun(ctx, http.MethodPost, "/v1/restart", r)
}

// CancelRestart ends the restart that is under way, if there is one. A server that is being restarted
// still comes back.
func (c *Client) CancelRestart(ctx context.Context) (*api.Done, error) {
	return c.post(ctx, "restart/cancel", struct{}{})
}

// PlanCancelRestart returns the steps that [Client.CancelRestart] would take.
func (c *Client) PlanCancelRestart(ctx context.Context) (*api.Plan, error) {
	return c.dryRun(ctx, http.MethodPost, "/v1/restart/cancel", struct{}{})
}
