package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
)

// restartCommand restarts PostgreSQL on one node after the other.
func restartCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "restart",
		Args:    "[NODE]",
		Summary: "restart PostgreSQL on one node, or on one after the other",
		About: `Give NODE, --all or --pending. Replicas restart one by one, and each has caught up before the
next stops. The primary restarts by a switchover, or in place if its new settings need that.
No replica stops while commits or a failover need it. After a minor upgrade of PostgreSQL's
programs, run helios restart --pending.

The companions carry out the order, also if this command is interrupted. Repeat the command
to see the progress again. With --json the progress goes to the standard error.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		r := &restartRun{companion: c, dryRun: dryRunFlag(fs)}
		fs.BoolVar(&r.order.All, "all", false, "restart all nodes")
		fs.BoolVar(&r.order.Pending, "pending", false, "restart the nodes whose settings or programs wait for it")
		fs.BoolVar(&r.order.InPlace, "in-place", false, "the primary keeps its role")
		fs.BoolVar(&r.order.Force, "force", false, "also if commits wait or no failover is possible meanwhile, or a replica refuses sessions")
		fs.DurationVar((*time.Duration)(&r.order.Limit), "limit", 5*time.Minute, "longest `DURATION` that a step waits for its turn, and for its node")
		fs.BoolVar(&r.cancel, "cancel", false, "end the restart that is under way")
		return r.run
	})
}

// restartRun is one run of the command.
type restartRun struct {
	*companion

	order  api.Restart
	cancel bool
	dryRun *bool
}

func (r *restartRun) run(ctx context.Context, s cli.Streams, args []string) (err error) {
	r.order.Node, err = r.optionalNode(args, "")
	if err != nil {
		return err
	}
	given := 0
	for _, is := range []bool{r.order.Node != "", r.order.All, r.order.Pending, r.cancel} {
		if is {
			given++
		}
	}
	switch {
	case given != 1:
		return r.usage("want one of NODE, --all, --pending and --cancel")
	case time.Duration(r.order.Limit) < time.Second:
		return r.usage("--limit must be at least 1s")
	case r.cancel && *r.dryRun:
		return r.sendDryRun(ctx, s.Out, func() (*api.Plan, error) { return r.client.PlanCancelRestart(ctx) })
	case r.cancel:
		return r.sendCancel(ctx, s.Out)
	case *r.dryRun:
		return r.sendDryRun(ctx, s.Out, func() (*api.Plan, error) { return r.client.PlanRestart(ctx, r.order) })
	}
	if err := r.send(ctx); err != nil {
		return err
	}
	return r.follow(ctx, s)
}

// give sends an order until its outcome is known or the time of --timeout has passed.
func (r *restartRun) give(ctx context.Context, send func() (*api.Done, error)) (*api.Done, error) {
	done, err := repeat(ctx, r.timeout, isUnsettled, send)
	if errors.Is(err, &api.Error{Code: api.CodeNotFound}) {
		err = &api.Error{Code: api.CodeNotFound, Message: "the companion is of an earlier release, which does not know this order", Hint: "upgrade helios on all nodes first"}
	}
	return done, err
}

// send gives the order, unless the same one is under way.
func (r *restartRun) send(ctx context.Context) error {
	r.order.ID = rand.Text()
	if o, err := r.client.Cluster(ctx); err == nil && o.Restart.Running() && r.order.Matches(o.Restart) {
		r.order.ID = o.Restart.ID
	}
	_, err := r.give(ctx, func() (*api.Done, error) { return r.client.Restart(ctx, r.order) })
	return err
}

// sendCancel cancels the restart that is under way.
func (r *restartRun) sendCancel(ctx context.Context, w io.Writer) error {
	done, err := r.give(ctx, func() (*api.Done, error) { return r.client.CancelRestart(ctx) })
	switch {
	case err != nil:
		return err
	case r.asJSON:
		return cli.WriteJSON(w, done)
	}
	_, err = fmt.Fprintln(w, "no further server is stopped; one that is being restarted still comes back")
	return err
}

// followPatience is how long follow continues while no companion with a leader shows the order.
const followPatience = time.Minute

// follow prints the progress of the order until it ends.
func (r *restartRun) follow(ctx context.Context, s cli.Streams) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	progress := restartProgress{w: cli.PlainText(s.Out)}
	if r.asJSON {
		progress.w = cli.PlainText(s.Err)
	}
	const hint = "the companions continue it: helios status shows its progress, and helios restart --cancel ends it"
	for began, seen := time.Now(), time.Now(); time.Since(seen) < followPatience; {
		if o, err := r.client.Cluster(ctx); err == nil && r.isOurs(o.Restart) {
			progress.show(o.Restart)
			if !o.Restart.Running() {
				return r.conclude(s.Out, o, time.Since(began))
			}
			if o.Leader.Name != "" {
				seen = time.Now()
			}
		}
		if wait.For(ctx, 2*retryInterval) != nil {
			return cli.Failed(errors.New("restart: interrupted before the end of the restart"), hint)
		}
	}
	return cli.Failed(fmt.Errorf("restart: no companion with a leader has shown the restart for %v", followPatience), hint)
}

// isOurs reports whether o is the order of this run. If the same order was given twice at the same time,
// the log has the ID of the other one.
func (r *restartRun) isOurs(o *failover.Restart) bool {
	if o.Running() && r.order.Matches(o) {
		r.order.ID = o.ID
	}
	return o != nil && o.ID == r.order.ID
}

// conclude prints the result of an order that has ended.
func (r *restartRun) conclude(w io.Writer, o *api.Overview, took time.Duration) (err error) {
	switch {
	case r.asJSON:
		err = cli.WriteJSON(w, o.Restart)
	case o.Restart.Status != failover.RestartDone:
	case len(o.Restart.Steps) == 0:
		_, err = fmt.Fprintln(w, "no node waits for a restart")
	default:
		err = writeDone(w, &api.Done{Order: "restart", Epoch: o.Epoch, Phase: o.Phase, Primary: o.Primary, Paused: o.Paused}, took)
	}
	if o.Restart.Status == failover.RestartCancelled {
		return cli.Failed(errors.New("restart: "+o.Restart.Reason), "")
	}
	if o.Restart.Status != failover.RestartDone {
		return cli.Failed(errors.New("restart: "+o.Restart.Reason), "no further server is stopped; helios doctor shows what is wrong, and the order can be repeated")
	}
	return err
}

// A restartProgress prints each step of an order once, and what the order waits for.
type restartProgress struct {
	w      io.Writer
	shown  int // number of steps printed
	reason string
}

func (p *restartProgress) show(o *failover.Restart) {
	for ; p.shown < len(o.Steps) && o.Steps[p.shown].Status != failover.RestartPlanned; p.shown++ {
		fmt.Fprintf(p.w, "%d/%d %s\n", p.shown+1, len(o.Steps), o.Steps[p.shown])
	}
	if o.Running() && o.Reason != "" && o.Reason != p.reason {
		fmt.Fprintf(p.w, "    waiting: %s\n", o.Reason)
	}
	p.reason = o.Reason
}

// restartLines returns the line of helios status about a restart that is under way; none if there is none.
func restartLines(o *failover.Restart) []string {
	if !o.Running() {
		return nil
	}
	line := "restart under way"
	if i := o.Current(); i >= 0 {
		line += fmt.Sprintf(": %d/%d %s", i+1, len(o.Steps), o.Steps[i])
	}
	if o.Reason != "" {
		line += "; waiting: " + o.Reason
	}
	return []string{line}
}
