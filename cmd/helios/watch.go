package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/topology"
)

// watchCommand prints the changes in a cluster as they happen.
func watchCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "watch",
		Summary: "print the changes in a cluster as they happen",
		About: `It begins with the present state, and runs until it is interrupted. If a companion stops
answering, it uses the next one.

With --json every line is a complete bulletin, as drivers receive it.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		w := &watchRun{companion: c}
		fs.DurationVar(&w.every, "every", 0, "print the state of all nodes after this `DURATION`, even without changes; 0 is never")
		return w.run
	})
}

// watchRun is one run of the command.
type watchRun struct {
	companion *companion
	every     time.Duration

	last       *topology.Bulletin
	printed    time.Time // when the state of all nodes was printed last
	streamLost bool      // true if the end of a stream was printed after the last bulletin
	failed     int       // number of failed streams
}

// run prints changes until ctx ends or the process is interrupted.
func (w *watchRun) run(ctx context.Context, s cli.Streams, args []string) error {
	if err := w.companion.noArguments(args); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	for b, err := range w.companion.client.Watch(ctx) {
		switch {
		case err != nil && ctx.Err() != nil:
			return nil // the regular end
		case err != nil && w.allFailed():
			return fmt.Errorf("%w: %w", client.ErrAway, err)
		case err != nil:
			w.lost(s.Err, err)
		default:
			if err := w.show(s.Out, b, time.Now()); err != nil {
				return err
			}
		}
	}
	return nil
}

// allFailed reports whether all companions have failed before the first bulletin.
func (w *watchRun) allFailed() bool {
	w.failed++
	return w.last == nil && w.failed >= len(w.companion.addresses())
}

// lost() prints that a stream has ended. If several streams end before the next bulletin arrives,
// it prints only the first end.
func (w *watchRun) lost(out io.Writer, err error) {
	if !w.streamLost {
		fmt.Fprintf(cli.PlainText(out), "helios: watch: %v; trying the next companion\n", err)
	}
	w.streamLost = true
}

// show prints the differences between b and the last bulletin.
func (w *watchRun) show(out io.Writer, b *topology.Bulletin, now time.Time) error {
	last := w.last
	w.last, w.streamLost = b, false
	if w.companion.asJSON {
		if last != nil && last.Term == b.Term && last.Seq == b.Seq {
			return nil // a heartbeat
		}
		return json.NewEncoder(out).Encode(b)
	}
	whole := last == nil || (w.every > 0 && now.Sub(w.printed) >= w.every)
	lines := changes(last, b)
	if whole {
		w.printed = now
		lines = slices.Concat([]string{bulletinLine(b)}, nodeLines(b), warningLines(b))
	}
	for _, line := range lines {
		if _, err := fmt.Fprintf(out, "%s  %s\n", now.Format("15:04:05.000"), cli.Printable(line)); err != nil {
			return err
		}
	}
	return nil
}

// bulletinLine returns the line about the cluster.
func bulletinLine(b *topology.Bulletin) string {
	line := fmt.Sprintf("epoch %d %s, timeline %d, ", b.Epoch, b.Phase, b.Timeline)
	if b.Primary == "" {
		line += "no node takes writes"
	} else {
		line += b.Primary + " takes writes"
	}
	if b.Hold {
		line += ", drivers delay writes"
	}
	return line
}

// nodeLines returns a line for each node.
func nodeLines(b *topology.Bulletin) []string {
	var lines []string
	for i := range b.Nodes {
		lines = append(lines, nodeLine(&b.Nodes[i]))
	}
	return lines
}

// nodeLine returns the line about one node.
func nodeLine(n *topology.Reported) string {
	line := fmt.Sprintf("%s: %s, %s", n.Name, n.Role, n.State)
	switch {
	case n.Role == "primary" && n.CurrentLSN != 0:
		line += fmt.Sprintf(", at %s", n.CurrentLSN)
	case n.Role == "replica" && n.State == "up" && !n.Streaming:
		line += ", not streaming"
	case n.Role == "replica" && n.State == "up":
		line += ", lag " + lagText(n.Lag)
	}
	if n.Reason != "" {
		line += ": " + n.Reason
	}
	return line
}

// changes returns the lines for what has changed between two bulletins, except WAL
// positions.
func changes(last, b *topology.Bulletin) []string {
	if last == nil {
		return nil
	}
	var lines []string
	if last.Epoch != b.Epoch || last.Phase != b.Phase || last.Primary != b.Primary || last.Hold != b.Hold || last.Timeline != b.Timeline {
		lines = append(lines, bulletinLine(b))
	}
	if last.Companion != b.Companion {
		lines = append(lines, fmt.Sprintf("now reported by %s instead of %s", b.Companion, last.Companion))
	}
	old := warningLines(last)
	for _, line := range warningLines(b) {
		if !slices.Contains(old, line) {
			lines = append(lines, line)
		}
	}
	for i := range b.Nodes {
		n := &b.Nodes[i]
		old, known := reported(last, n.Name)
		stateChanged := known && (old.Role != n.Role || old.State != n.State || old.Reason != n.Reason)
		streamChanged := known && (old.Streaming != n.Streaming || old.Timeline != n.Timeline)
		if !known || stateChanged || streamChanged || old.Addr != n.Addr {
			lines = append(lines, nodeLine(n))
		}
	}
	for i := range last.Nodes {
		if _, is := reported(b, last.Nodes[i].Name); !is {
			lines = append(lines, last.Nodes[i].Name+": is no longer a member")
		}
	}
	return lines
}
