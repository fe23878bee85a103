package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
)

// topologyCommand shows the primary with its replicas.
func topologyCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "topology",
		Summary: "show the primary with its replicas, and the voting members",
		About:   "The primary is above its replicas, and the hub of a zone above those that stream from it.\nEach line has the address of the node's companion.",
	}, func(_ *flag.FlagSet, c *companion) cli.Action {
		return show(c, func(ctx context.Context) (*api.Overview, error) { return c.client.Cluster(ctx) }, writeTopology)
	})
}

// writeTopology writes the primary, its replicas below it, and then witnesses and unknown
// nodes.
func writeTopology(w io.Writer, o *api.Overview) error {
	colours := cli.Colourful(w)
	var above, below, rest []failover.Member
	for _, m := range o.Members {
		n, heard := reported(o.Bulletin, m.Name)
		switch {
		case m.Witness || !heard:
			rest = append(rest, m)
		case n.Role == "primary":
			above = append(above, m)
		case n.Role == "replica":
			below = append(below, m)
		default:
			rest = append(rest, m)
		}
	}
	for _, m := range above {
		fmt.Fprintln(w, memberLine(o, m, colours))
	}
	writeReplicas(w, o, below, "", "")
	for _, m := range rest {
		fmt.Fprintln(w, "·  "+memberLine(o, m, colours))
	}
	_, err := fmt.Fprintln(w, votes(o))
	return err
}

// writeReplicas writes the replicas that stream from a hub, or from the primary if hub is "".
func writeReplicas(w io.Writer, o *api.Overview, replicas []failover.Member, hub, indent string) {
	here := slices.DeleteFunc(slices.Clone(replicas), func(m failover.Member) bool { return hubOf(o, m.Name) != hub })
	for i, m := range here {
		branch, below := "├─ ", "│  "
		if i == len(here)-1 {
			branch, below = "└─ ", "   "
		}
		fmt.Fprintln(w, indent+branch+memberLine(o, m, cli.Colourful(w)))
		writeReplicas(w, o, replicas, m.Name, indent+below)
	}
}

// hubOf returns the replica below which a replica is shown; "" for none. While a hub changes, reports
// may name a hub that is lost, or name each other.
func hubOf(o *api.Overview, name string) string {
	n, _ := reported(o.Bulletin, name)
	if hub, _ := reported(o.Bulletin, n.Via); hub.Role != "replica" || hub.Via != "" {
		return ""
	}
	return n.Via
}

// memberLine returns the line of one member.
func memberLine(o *api.Overview, m failover.Member, colours bool) string {
	n, heard := reported(o.Bulletin, m.Name)
	role := n.Role
	switch {
	case m.Witness:
		role = "witness"
	case !heard:
		role, n.Reason = "unknown", "no report yet"
	}
	parts := []string{cli.Paint(cli.Printable(m.Name), boldIf(role == "primary"), colours), cli.Printable(role)}
	if n.State != "" {
		parts = append(parts, cli.Paint(cli.Printable(n.State), stateCell(n.State).Shade, colours))
	}
	if m.Postgres != "" {
		parts = append(parts, "postgres "+m.Postgres)
	}
	parts = append(parts, "companion "+m.Companion)
	if o.Leader.Name == m.Name {
		parts = append(parts, "leader")
	}
	if slices.Contains(o.SyncSet.Members, m.Name) && o.Settings.Mode == failover.Semisync {
		parts = append(parts, "synchronous")
	}
	if more := notes(m, n); more != "" {
		parts = append(parts, cli.Printable(more))
	}
	return strings.Join(parts, "  ")
}

// votes returns the voting members, and how many of them are needed.
func votes(o *api.Overview) string {
	var voters []string
	for _, m := range o.Members {
		if !m.NonVoter {
			voters = append(voters, m.Name)
		}
	}
	return fmt.Sprintf("%d vote (%s), %d are needed", len(voters), strings.Join(voters, ", "), len(voters)/2+1)
}
