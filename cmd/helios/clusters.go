package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
)

// oneCluster asks the companions at all addresses, and returns the overview of the cluster that most
// of them belong to. The error second is set if another one belongs to a different cluster.
func (c *companion) oneCluster(ctx context.Context) (_ *api.Overview, second, err error) {
	addrs := c.addresses()
	views := make([]*api.Overview, len(addrs))
	var asking sync.WaitGroup
	for i, addr := range addrs {
		if len(addrs) > 1 {
			asking.Go(func() { views[i] = c.overviewAt(ctx, addr) })
		}
	}
	first, err := c.client.Cluster(ctx)
	asking.Wait()
	if err != nil {
		return nil, nil, err
	}
	// The default addresses may belong to clusters that have nothing to do with each other.
	named := cmp.Or(c.addrs, os.Getenv("HELIOS_COMPANION")) != ""
	rivals := func(a, b *api.Overview) bool {
		return a != nil && b != nil && differentClusters(a, b) && (named || shareMember(a, b))
	}
	support := func(o *api.Overview) (n int) {
		for _, v := range views {
			if o != nil && o.Epoch > 0 && v != nil && v.Epoch > 0 && !differentClusters(o, v) {
				n++
			}
		}
		return n
	}
	shown := first
	for _, v := range views {
		if support(v) > support(shown) && (shown.Epoch == 0 || rivals(v, shown)) {
			shown = v
		}
	}
	i := slices.IndexFunc(views, func(v *api.Overview) bool { return rivals(v, shown) })
	if i < 0 {
		return shown, nil, nil
	}
	other := views[i]
	return shown, cli.Failed(
		fmt.Errorf("%s: there are two clusters: %s at %s belongs to another one, with system identifier %d and the primary %s", c.name, other.Companion, addrs[i], other.SystemID, other.Primary),
		"show it with --companion "+addrs[i]+"; if it was created by mistake, stop its companion and its PostgreSQL, move their directories away, and start it with --peers"), nil
}

// overviewAt returns the overview of one companion; nil if it does not answer soon.
func (c *companion) overviewAt(ctx context.Context, addr string) *api.Overview {
	options := c.options
	options.Timeout = min(options.Timeout, healthTimeout)
	asked, err := client.New([]string{addr}, options)
	if err != nil {
		return nil
	}
	defer asked.Close()
	o, err := asked.Cluster(ctx)
	if err != nil {
		return nil
	}
	return o
}

// differentClusters reports whether two overviews show different clusters. Two clusters with copies of
// the same data have the same system identifier, but one of them does not know the other's leader.
func differentClusters(a, b *api.Overview) bool {
	knows := func(o *api.Overview, leader api.Leader) bool {
		return slices.ContainsFunc(o.Members, func(m failover.Member) bool { return m.Name == leader.Name })
	}
	led := a.Leader.Name != "" && b.Leader.Name != "" && a.Leader != b.Leader
	founded := a.Epoch > 0 && b.Epoch > 0
	unknownLeader := led && (!knows(a, b.Leader) || !knows(b, a.Leader))
	return founded && (a.SystemID != b.SystemID || unknownLeader)
}

// shareMember reports whether two overviews have a member at the same address.
func shareMember(a, b *api.Overview) bool {
	return slices.ContainsFunc(a.Members, func(m failover.Member) bool {
		return slices.ContainsFunc(b.Members, func(other failover.Member) bool { return m.Companion == other.Companion })
	})
}
