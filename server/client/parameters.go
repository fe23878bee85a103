package client

import (
	"context"
	"errors"
	"net/http"

	"github.com/heliosdb/helios/server/api"
)

// Parameters returns the parameters of PostgreSQL that the cluster stores, and where nodes differ.
func (c *Client) Parameters(ctx context.Context) (*api.Parameters, error) {
	return ofNewRelease(get[api.Parameters](ctx, c, "/v1/parameters", nil))
}

// ChangeParameters changes parameters of PostgreSQL on all nodes. It returns when the running servers
// have read them. It is safe to repeat.
func (c *Client) ChangeParameters(ctx context.Context, p api.ParametersPatch) (*api.Done, error) {
	return ofNewRelease(c.order(ctx, http.MethodPatch, "/v1/parameters", p))
}

// PlanParameters is the dry run of [Client.ChangeParameters].
func (c *Client) PlanParameters(ctx context.Context, p api.ParametersPatch) (*api.Plan, error) {
	return c.dryRun(ctx, http.MethodPatch, "/v1/parameters", p)
}

// HBA returns the rules of pg_hba.conf that the cluster stores.
func (c *Client) HBA(ctx context.Context) (*api.HBA, error) {
	return ofNewRelease(get[api.HBA](ctx, c, "/v1/hba", nil))
}

// ChangeHBA changes the cluster's rules in pg_hba.conf of all nodes. It returns when the running
// servers have read them. It is safe to repeat.
func (c *Client) ChangeHBA(ctx context.Context, p api.HBAPatch) (*api.Done, error) {
	return ofNewRelease(c.order(ctx, http.MethodPatch, "/v1/hba", p))
}

// PlanHBA is the dry run of [Client.ChangeHBA].
func (c *Client) PlanHBA(ctx context.Context, p api.HBAPatch) (*api.Plan, error) {
	return c.dryRun(ctx, http.MethodPatch, "/v1/hba", p)
}

// ofNewRelease explains the error of a companion that does not know a route.
func ofNewRelease[T any](answer *T, err error) (*T, error) {
	if errors.Is(err, &api.Error{Code: api.CodeNotFound}) {
		return nil, &api.Error{Code: api.CodeNotFound, Message: "the companion is of an earlier release, which stores no configuration for PostgreSQL", Hint: "upgrade helios on all nodes first"}
	}
	return answer, err
}
