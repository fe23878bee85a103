package server

import (
	"context"
	"log/slog"

	"github.com/heliosdb/helios/failover"
)

// logAction logs an action that belongs to a change of the primary. Read in order, these
// lines describe the failover.
func (c *conductor) logAction(ctx context.Context, a failover.Action) {
	what, more := actionAttrs(a)
	if what == "" {
		return
	}
	level := slog.LevelInfo
	if what == "seal" { // the leader repeats it until the node answers
		level = slog.LevelDebug
	}
	c.logger.LogAttrs(ctx, level, "the leader acts", append([]slog.Attr{slog.String("does", what)}, more...)...)
}

// actionAttrs returns the name of an action and its log attributes. The name is "" if the action is
// not logged.
func actionAttrs(a failover.Action) (string, []slog.Attr) {
	switch a := a.(type) {
	case failover.Propose:
		return commandAttrs(a.Command)
	case failover.Seal:
		return "seal", attrs(a.Epoch, a.Node)
	case failover.Stop:
		return "stop", attrs(a.Epoch, a.Node)
	case failover.Promote:
		return "promote", attrs(a.Epoch, a.Node)
	}
	return "", nil
}

func commandAttrs(cmd failover.Command) (string, []slog.Attr) {
	switch {
	case cmd.Fence != nil:
		return "fence", append(attrs(cmd.Fence.Epoch, cmd.Fence.To), slog.String("because", cmd.Fence.Reason))
	case cmd.Elect != nil:
		return "elect", append(attrs(cmd.Elect.Epoch, cmd.Elect.Node), slog.String("because", cmd.Elect.Reason))
	case cmd.Ready != nil:
		return "ready", []slog.Attr{slog.Uint64("epoch", uint64(cmd.Ready.Epoch)), slog.String("timeline", cmd.Ready.Timeline.String())}
	case cmd.Upgrade != nil:
		return "upgrade", []slog.Attr{slog.String("stage", string(cmd.Upgrade.Stage)), slog.String("because", cmd.Upgrade.Reason)}
	case cmd.Cancel != "":
		return "cancel", []slog.Attr{slog.String("because", cmd.Cancel)}
	}
	return "", nil
}

func attrs(epoch failover.Epoch, who string) []slog.Attr {
	return []slog.Attr{slog.Uint64("epoch", uint64(epoch)), slog.String("who", who)}
}
