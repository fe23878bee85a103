package server

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// NotifyContext returns a context for [Run] that ends with the first signal to stop. SIGTERM and
// SIGINT end only the companion, and SIGUSR2 ends it with [ErrHalt]. In the first process of a
// container all three halt the node, because the kernel kills PostgreSQL when that process ends.
// The caller must call stop.
func NotifyContext(parent context.Context) (ctx context.Context, stop context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGUSR2)
	var listening sync.WaitGroup
	listening.Go(func() {
		select {
		case got := <-signals:
			if got == syscall.SIGUSR2 || os.Getpid() == 1 {
				cancel(ErrHalt)
			}
			cancel(nil)
		case <-ctx.Done():
		}
	})
	return ctx, func() {
		cancel(nil)
		listening.Wait()
		signal.Stop(signals)
	}
}
