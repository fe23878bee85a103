// Package watch logs.
package watch

import (
	"context"
	"errors"
	"log/slog"
)

func report(ctx context.Context, log *slog.Logger, err error) {
	log.WarnContext(ctx, "node does not answer", "error", err)
	log.InfoContext(ctx, "node answers again")
	log.Error("disk is full")
	log.Warn(err.Error())
}

func lost(ctx context.Context, log *slog.Logger, again bool) {
	level := slog.LevelWarn
	if again {
		level = slog.LevelDebug
	}
	log.Log(ctx, level, "source is lost")
	log.LogAttrs(ctx, level, "source is silent")
}

func acts(ctx context.Context, log *slog.Logger, again bool) error {
	level := slog.LevelInfo
	if again {
		level = slog.LevelDebug
	}
	log.Log(ctx, level, "leader acts")
	return errors.New("not a message")
}
