package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/lag/stats"
)

// lagCommand shows the lag of the replicas.
func lagCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "lag",
		Summary: "show how far replicas are behind, now and over time",
		About: `LAG is the age of the newest data that queries on a replica see. It does not depend on
synchronized clocks. BEHIND is the amount of WAL that the replica has not replayed.
TREND is how much the lag has grown per second during the last minute. The other
columns are the 50th, 95th and 99th percentile of the lag in the last minute, ten
minutes and hour.

The exit code is 1 if the lag of a replica is greater than --max, or not known.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		limit := fs.Duration("max", 0, "maximum `DURATION` of lag; 0 for no limit")
		return func(ctx context.Context, s cli.Streams, args []string) error {
			if err := c.noArguments(args); err != nil {
				return err
			}
			measured, err := c.client.Lag(ctx)
			if err != nil {
				return err
			}
			var report stats.Report
			if err := json.Unmarshal(measured, &report); err != nil {
				return err
			}
			if c.asJSON {
				err = cli.WriteJSON(s.Out, measured)
			} else {
				err = writeLag(s.Out, &report)
			}
			if err != nil || *limit <= 0 {
				return err
			}
			return lagVerdict(&report, *limit)
		}
	})
}

// lagVerdict returns an error for the first replica whose lag exceeds limit or is not
// known.
func lagVerdict(r *stats.Report, limit time.Duration) error {
	for i := range r.Replicas {
		replica := &r.Replicas[i]
		switch {
		case replica.LagMS == nil:
			return cli.Failed(fmt.Errorf("lag: the lag of %s is not known", replica.Name), "check the node with helios status")
		case inTime(*replica.LagMS) > limit:
			return cli.Failed(fmt.Errorf("lag: %s is %s behind, more than %v", replica.Name, lagOf(replica), limit), "")
		}
	}
	return nil
}

// writeLag writes a line for each replica.
func writeLag(w io.Writer, r *stats.Report) error {
	t := cli.NewTable("REPLICA", "LAG", "BEHIND", "TREND", "1 MIN P50/P95/P99", "10 MIN", "1 H")
	for i := range r.Replicas {
		replica := &r.Replicas[i]
		missing := cli.Cell{Text: dash}
		if replica.BehindBytes != nil {
			missing.Text = cli.ReadableBytes(int64(*replica.BehindBytes))
		}
		t.Add(cli.Cell{Text: replica.Name}, cli.Cell{Text: lagOf(replica)}, missing, cli.Cell{Text: fmt.Sprintf("%+.0fms/s", replica.Trend)},
			quantiles(replica.OneMinute), quantiles(replica.TenMinutes), quantiles(replica.OneHour))
	}
	return t.Write(w)
}

// lagOf returns the latest lag of a replica as text.
func lagOf(r *stats.ReplicaReport) string {
	switch {
	case r.LagMS == nil:
		return dash
	case r.AtLeast:
		return "more than " + age(inTime(*r.LagMS))
	}
	return age(inTime(*r.LagMS))
}

// quantiles returns the percentiles of the lag as text.
func quantiles(q stats.Quantiles) cli.Cell {
	if q.Samples == 0 {
		return cli.Cell{Text: dash}
	}
	return cli.Cell{Text: age(inTime(q.P50)) + "/" + age(inTime(q.P95)) + "/" + age(inTime(q.P99))}
}

// inTime converts milliseconds to a duration.
func inTime(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }
