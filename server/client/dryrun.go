package client

import (
	"context"
	"errors"

	"github.com/heliosdb/helios/server/api"
)

// dryRun asks what the order with this method, path and body would do.
func (c *Client) dryRun(ctx context.Context, method, path string, body any) (*api.Plan, error) {
	plan := new(api.Plan)
	err := c.do(ctx, call{method: method, path: api.DryRunPath(path), body: body, timeout: c.options.OrderTimeout}, plan)
	if errors.Is(err, &api.Error{Code: api.CodeNotFound}) {
		return nil, &api.Error{Code: api.CodeNotFound, Message: "the companion is of an earlier release, which does not know this order", Hint: "upgrade helios on all nodes first"}
	}
	if err != nil {
		return nil, err
	}
	return plan, nil
}
