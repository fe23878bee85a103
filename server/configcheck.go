package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"syscall"

	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/credentials"
	"github.com/heliosdb/helios/server/internal/membership"
)

// CheckConfig returns the error with which [Run] would refuse cfg on this machine, before it looks at
// the data. It reads certificates and tokens, and looks for PostgreSQL's programs. It changes nothing,
// and works while the companion runs.
func CheckConfig(ctx context.Context, cfg config.Config) error {
	w := wiring{cfg: cfg, log: slog.New(slog.DiscardHandler)}
	if err := w.check(ctx); err != nil || cfg.Witness {
		return err
	}
	if _, err := w.binaries(); err != nil {
		return fmt.Errorf("pg_bin: %w", err)
	}
	if _, err := credentials.NewPassFile(cfg.State, cfg.Superuser).Read(); !errors.Is(err, os.ErrPermission) { // the companion may run as another user
		return err
	}
	return nil
}

// check is the first step of [Run], [Check] and [CheckConfig]. It loads the certificates and tokens.
// It must not run PostgreSQL's programs: pgctl remembers their user, and Run has yet to change from
// root to the owner of the data.
func (w *wiring) check(ctx context.Context) error {
	if err := w.secrets(); err != nil {
		return err
	}
	return errors.Join(checkDirectory("pgdata", w.cfg.PGData), checkDirectory("state", w.cfg.State), checkListen(ctx, w.cfg.Listen), membership.CheckUnclaimed(w.cfg))
}

// checkDirectory returns an error if a file is in the place of a directory or of one of its parents.
func checkDirectory(key, dir string) error {
	if info, err := os.Stat(dir); (err == nil && !info.IsDir()) || errors.Is(err, syscall.ENOTDIR) {
		return fmt.Errorf("%s: %s is a file or lies below one; give a directory", key, dir)
	}
	return nil
}

// checkListen returns an error if the host of address is not one of this machine. It tries another
// port, because a running companion holds the configured one.
func checkListen(ctx context.Context, address string) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(hostOf(address), "0"))
	if err != nil {
		return fmt.Errorf("listen: %s is not an address of this machine: %w", address, err)
	}
	return l.Close()
}
