package client

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"

	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/wal/relay"
)

// get sends a query for path.
func get[T any](ctx context.Context, c *Client, path string, query url.Values) (*T, error) {
	answer := new(T)
	err := c.do(ctx, call{method: http.MethodGet, path: path, query: query, timeout: c.options.Timeout}, answer)
	if err != nil {
		return nil, err
	}
	return answer, nil
}

// Cluster returns the state of the cluster.
func (c *Client) Cluster(ctx context.Context) (*api.Overview, error) {
	return get[api.Overview](ctx, c, "/v1/cluster", nil)
}

// Lag returns the lag of the replicas, as measured by the companion that answers.
func (c *Client) Lag(ctx context.Context) (json.RawMessage, error) {
	raw, err := get[json.RawMessage](ctx, c, "/v1/lag", nil)
	if err != nil {
		return nil, err
	}
	return *raw, nil
}

// History returns the last changes of the primary, newest last. It returns at most limit changes; 0
// means all.
func (c *Client) History(ctx context.Context, limit int) (*api.History, error) {
	query := url.Values{}
	if limit > 0 {
		query.Set("limit", strconv.Itoa(limit))
	}
	return get[api.History](ctx, c, "/v1/history", query)
}

// WAL returns the state of the relay of the companion that answers. If the client has several
// addresses, any of their companions may answer.
func (c *Client) WAL(ctx context.Context) (*relay.Status, error) {
	return get[relay.Status](ctx, c, "/v1/wal", nil)
}

// Settings returns the settings of the cluster.
func (c *Client) Settings(ctx context.Context) (*api.Settings, error) {
	return get[api.Settings](ctx, c, "/v1/settings", nil)
}

// order sends an order.
func (c *Client) order(ctx context.Context, method, path string, body any) (*api.Done, error) {
	done := new(api.Done)
	if err := c.do(ctx, call{method: method, path: path, body: body, timeout: c.options.OrderTimeout}, done); err != nil {
		return nil, err
	}
	return done, nil
}

func (c *Client) post(ctx context.Context, verb string, body any) (*api.Done, error) {
	return c.order(ctx, http.MethodPost, "/v1/"+verb, body)
}

// Switchover hands the primary's role to a node without losing commits; "" lets the
// leader choose.
func (c *Client) Switchover(ctx context.Context, to string) (*api.Done, error) {
	return c.post(ctx, "switchover", api.Switchover{To: to})
}

// ForceSwitchover is like [Client.Switchover], and accepts the loss of logical replication slots.
func (c *Client) ForceSwitchover(ctx context.Context, to string) (*api.Done, error) {
	return c.post(ctx, "switchover", api.Switchover{To: to, Force: true})
}

// PlanSwitchover is the dry run of [Client.Switchover]. It names the node that would take over.
func (c *Client) PlanSwitchover(ctx context.Context, to string) (*api.Plan, error) {
	return c.dryRun(ctx, http.MethodPost, "/v1/switchover", api.Switchover{To: to})
}

// Failover makes a node the primary without the cooperation of the present one.
func (c *Client) Failover(ctx context.Context, f api.Failover) (*api.Done, error) {
	return c.post(ctx, "failover", f)
}

// Promote makes a node the primary: by a switchover if the primary is up, otherwise by a
// failover.
func (c *Client) Promote(ctx context.Context, node string) (*api.Done, error) {
	return c.post(ctx, "promote", api.Target{Node: node})
}

// Pause pauses automatic failover.
func (c *Client) Pause(ctx context.Context) (*api.Done, error) {
	return c.post(ctx, "pause", struct{}{})
}

// Resume ends a pause.
func (c *Client) Resume(ctx context.Context) (*api.Done, error) {
	return c.post(ctx, "resume", struct{}{})
}

// Maintenance begins the maintenance of a node if on is true, and ends it otherwise. During
// maintenance the node is not elected, and commits do not wait for it.
func (c *Client) Maintenance(ctx context.Context, node string, on bool) (*api.Done, error) {
	return c.post(ctx, "maintenance", api.Maintenance{Node: node, On: on})
}

// Reinit replaces the data directory of a replica by a new copy of the primary's.
func (c *Client) Reinit(ctx context.Context, node string) (*api.Done, error) {
	return c.post(ctx, "reinit", api.Target{Node: node})
}

// ForceReinit is like [Client.Reinit], also for a node that may have acknowledged commits that the
// primary lacks.
func (c *Client) ForceReinit(ctx context.Context, node string) (*api.Done, error) {
	return c.post(ctx, "reinit/force", api.Target{Node: node})
}

// Dismiss ends the findings about the loss of a logical replication slot.
func (c *Client) Dismiss(ctx context.Context, slot string) (*api.Done, error) {
	return c.post(ctx, "dismiss", api.Dismissal{Slot: slot})
}

// CancelReinit ends the clone of a node, which keeps its old data.
func (c *Client) CancelReinit(ctx context.Context, node string) (*api.Done, error) {
	return c.post(ctx, "reinit/cancel", api.Target{Node: node})
}

// ChangeSettings changes the settings that are set in the patch.
func (c *Client) ChangeSettings(ctx context.Context, p api.SettingsPatch) (*api.Done, error) {
	return c.order(ctx, http.MethodPatch, "/v1/settings", p)
}

// Remove removes a node from the cluster.
func (c *Client) Remove(ctx context.Context, node string) (*api.Done, error) {
	return c.order(ctx, http.MethodDelete, "/v1/nodes/"+node, nil)
}
