package client

import (
	"context"
	"net/http"

	"github.com/heliosdb/helios/server/api"
)

// Upgrade checks all nodes and begins a major upgrade. It does not wait for it: [Client.Cluster] shows its
// stage.
func (c *Client) Upgrade(ctx context.Context, u api.Upgrade) (*api.Done, error) {
	return c.post(ctx, "upgrade", u)
}

// PlanUpgrade is the dry run of [Client.Upgrade].
func (c *Client) PlanUpgrade(ctx context.Context, u api.Upgrade) (*api.Plan, error) {
	return c.dryRun(ctx, http.MethodPost, "/v1/upgrade", u)
}

// RollBackUpgrade begins the return to the version before a major upgrade that is not finished.
func (c *Client) RollBackUpgrade(ctx context.Context, r api.Rollback) (*api.Done, error) {
	return c.post(ctx, "upgrade/rollback", r)
}

// PlanRollBackUpgrade is the dry run of [Client.RollBackUpgrade].
func (c *Client) PlanRollBackUpgrade(ctx context.Context, r api.Rollback) (*api.Plan, error) {
	return c.dryRun(ctx, http.MethodPost, "/v1/upgrade/rollback", r)
}

// FinishUpgrade makes all nodes delete their data from before a major upgrade.
func (c *Client) FinishUpgrade(ctx context.Context) (*api.Done, error) {
	return c.post(ctx, "upgrade/finish", struct{}{})
}

// PlanFinishUpgrade is the dry run of [Client.FinishUpgrade].
func (c *Client) PlanFinishUpgrade(ctx context.Context) (*api.Plan, error) {
	return c.dryRun(ctx, http.MethodPost, "/v1/upgrade/finish", struct{}{})
}
