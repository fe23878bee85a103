package testkit

import "log/slog"

func start(log *slog.Logger) { log.Warn("not a message of the product") }
