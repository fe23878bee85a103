package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pglog"
	"github.com/heliosdb/helios/server/api"
)

// historyCommand lists failovers and switchovers.
func historyCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "history",
		Summary: "list failovers and switchovers with their durations",
		About: `Durations are in milliseconds. TOTAL is the time without writes. DETECT lasts from the last sign
that the old primary took writes to the decision. The next steps are the commit of the fence, the
answers of enough standbys, the election, and the promotion. FROM is the last node that took writes.
The first primary has the KIND start, and the restart of a replica the KIND replica.
REASON ends with the WAL that a failover has lost, if any.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		limit := fs.Int("n", 20, "the newest `N` transitions; 0 is all")
		return show(c, func(ctx context.Context) (*api.History, error) { return c.client.History(ctx, *limit) }, writeHistory)
	})
}

// writeHistory writes a line for each transition and each restart of a replica, the newest last.
func writeHistory(w io.Writer, h *api.History) error {
	t := cli.NewTable("EPOCH", "AT", "KIND", "FROM", "TO", "TL", "DETECT", "FENCE", "SEAL", "ELECT", "PROMOTE", "TOTAL", "REASON")
	restarts := h.Restarts
	for i := range h.Transitions {
		for len(restarts) > 0 && restarts[0].At.Before(h.Transitions[i].At) {
			t.Add(restartRow(restarts[0])...)
			restarts = restarts[1:]
		}
		t.Add(transitionRow(&h.Transitions[i])...)
	}
	for _, r := range restarts {
		t.Add(restartRow(r)...)
	}
	return t.Write(w)
}

// restartRow returns the line of a replica's restart. The primary has not changed, so it has no durations.
func restartRow(r failover.Restarted) []cli.Cell {
	row := []cli.Cell{{Text: fmt.Sprint(r.Epoch)}, {Text: r.At.Local().Format(time.DateTime)}, {Text: "replica"}}
	row = append(row, slices.Repeat([]cli.Cell{{Text: dash}}, 9)...)
	return append(row, cli.Cell{Text: pglog.OneLine(fmt.Sprintf("restart of %s, ordered by %s", r.Node, cmp.Or(r.By, "an operator")))})
}

// transitionRow returns the line of one transition.
func transitionRow(tr *api.Transition) []cli.Cell {
	kind, why := "failover", tr.Reason
	switch {
	case tr.From == "":
		kind = "start"
	case tr.Forced:
		kind = "forced"
	case tr.InPlace:
		kind = "restart"
	case tr.Upgrade:
		kind = "upgrade"
	case tr.Planned:
		kind = "switchover"
	}
	to := cli.Cell{Text: cmp.Or(tr.To, dash)}
	switch {
	case tr.Aborted != "":
		to.Shade, why = cli.Bad, why+"; aborted: "+tr.Aborted
	case kind == "switchover" && tr.To == tr.From: // the reason says why it was given up
		to.Shade = cli.Bad
	}
	if tr.Loss.Bytes > 0 {
		why += "; lost " + tr.Loss.String()
	}
	row := []cli.Cell{
		{Text: fmt.Sprint(tr.Epoch)},
		{Text: tr.At.Local().Format(time.DateTime)},
		{Text: kind},
		{Text: cmp.Or(tr.From, dash)},
		to,
		{Text: timelineText(tr.Timeline)},
	}
	for _, ms := range []float64{tr.Timing.DetectMS, tr.Timing.FenceMS, tr.Timing.SealMS, tr.Timing.ElectMS, tr.Timing.PromoteMS} {
		row = append(row, cli.Cell{Text: fmt.Sprintf("%.0f", ms)})
	}
	return append(row, cli.Cell{Text: fmt.Sprintf("%.0f", tr.Timing.TotalMS), Shade: cli.Bold}, cli.Cell{Text: pglog.OneLine(why)})
}
