package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "clustertests:", err)
		os.Exit(1) //nolint:forbidigo // main may call os.Exit
	}
}

// options are the command-line options.
type options struct {
	race, short bool
	run, skip   string        // regular expressions for top-level tests
	within      string        // regular expression for subtests; "" for all subtests
	workers     int           // number of tests that run at the same time
	timeout     time.Duration // for each test
	repeats     string        // file with the names of repeated tests; "" for none
	lender      string        // socket of the lender of shared servers
	packages    []string
}

// run builds the tests and runs them. It returns an error if one of them failed.
func run(ctx context.Context, args []string, out io.Writer) (err error) {
	var o options
	fs := flag.NewFlagSet("clustertests", flag.ContinueOnError)
	fs.BoolVar(&o.race, "race", false, "use the race detector, except in the processes of companions")
	fs.BoolVar(&o.short, "short", false, "run long tests with less work, like go test -short")
	fs.StringVar(&o.run, "run", "", "run only tests that match `REGEXP`; add /REGEXP to select subtests")
	fs.StringVar(&o.skip, "skip", "", "skip tests that match `REGEXP`")
	fs.IntVar(&o.workers, "workers", 5*runtime.NumCPU()/2, "number of tests that run at the same time")
	fs.DurationVar(&o.timeout, "timeout", 10*time.Minute, "time limit for each test")
	fs.StringVar(&o.repeats, "repeats", "", "`FILE` with the names of the tests that earlier runs repeated; they count for the limit")
	if err := fs.Parse(args); err != nil {
		return err
	}
	o.run, o.within, _ = strings.Cut(o.run, "/")
	o.packages = fs.Args()
	if len(o.packages) == 0 {
		return errors.New("no packages: name the packages whose tests start servers, such as ./integration_test/driver")
	}
	templates, err := pgtest.KeepTemplates()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, templates.Close()) }()
	dir, err := os.MkdirTemp("", "helios-clustertests-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	o.lender = filepath.Join(dir, "lender")
	lending, err := startLender(ctx, o.lender)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lending.Close()) }()

	tests, err := find(ctx, o)
	if err != nil {
		return err
	}
	if err := build(ctx, dir, tests, o.race); err != nil {
		return err
	}
	return runAll(ctx, out, tests, o, templates)
}
