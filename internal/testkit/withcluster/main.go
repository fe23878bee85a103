// Command withcluster starts a primary and a replica, runs a command that can use them, and removes
// them afterwards:
//
//	withcluster [-driver pgx] [-lag 150ms] COMMAND [ARGUMENT…]
//
// The command opens a database with sql.Open($TEST_DRIVER, $TEST_DSN). $TEST_PRIMARY is the address
// of the primary.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "withcluster:", err)
		os.Exit(1) //nolint:forbidigo // main may call os.Exit
	}
}

// run returns the error of the command.
func run(ctx context.Context, args []string) (err error) {
	fs := flag.NewFlagSet("withcluster", flag.ContinueOnError)
	driver := fs.String("driver", "helios", "the `NAME` of the database/sql driver: helios or pgx")
	lag := fs.Duration("lag", 0, "how long the replica delays each commit")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if fs.NArg() == 0 {
		return errors.New("no command")
	}
	c, err := pgtest.Start(ctx, pgtest.Options{Replicas: 1, Settings: map[string]string{"max_connections": "300"}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := c.Lag(ctx, c.Nodes[1], *lag); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, fs.Arg(0), fs.Args()[1:]...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 10 * time.Second
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), "TEST_DRIVER="+*driver, "TEST_DSN="+dsn(c, *driver), "TEST_PRIMARY="+c.Primary().Addr())
	return cmd.Run()
}

// dsn returns the URL of the cluster for helios, and that of its primary for another driver.
func dsn(c *pgtest.Cluster, driver string) string {
	if driver == "helios" {
		return c.DSN()
	}
	return "postgres" + strings.TrimPrefix(c.DSNOf(c.Nodes[:1]), "helios")
}
