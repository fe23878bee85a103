package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// maxRepeats is the number of tests that may be repeated. If more tests fail, chance is not the
// cause.
const maxRepeats = 3

// timesVar is the environment variable with the path of the file for processor times, which
// scripts/ci reads.
const timesVar = "HELIOS_TEST_TIMES"

// A result is the result of one test.
type result struct {
	test
	output  []byte
	took    time.Duration
	cpu     time.Duration // processor time of the test and of the processes that it waited for
	failed  bool
	skipped bool
	servers bool // the test has started servers
}

// runAll runs the tests, repeats failed ones within the limit, and prints all results. It returns
// an error if a test failed without being repeated, or failed again.
func runAll(ctx context.Context, out io.Writer, tests []test, o options, templates *pgtest.Templates) error {
	began := time.Now()
	var (
		mu                      sync.Mutex
		passed, failed, skipped int
		again                   []result
		times                   []byte
	)
	report := func(r result) {
		mu.Lock()
		defer mu.Unlock()
		r.print(out)
		times = fmt.Appendf(times, "%.1f test %s %s\n", r.cpu.Seconds(), filepath.Base(r.pkg), r.name)
		switch {
		case r.failed:
			again = append(again, r)
		case r.skipped:
			skipped++
		default:
			passed++
		}
	}
	schedule(ctx, tests, o.workers, func(t test) { report(t.run(ctx, o, templates)) })
	if err := appendTo(os.Getenv(timesVar), times); err != nil {
		return err
	}

	book := repeats{file: o.repeats}
	for _, first := range again {
		repeatable := first.servers && ctx.Err() == nil
		if repeatable {
			var err error
			if repeatable, err = book.add(first.name); err != nil {
				return err
			}
		}
		if !repeatable {
			failed++
			continue
		}
		second := first.test.run(ctx, o, templates)
		second.print(out)
		if second.failed {
			failed++
		} else {
			passed++
		}
	}
	if len(tests) == 0 {
		fmt.Fprintln(out, "clustertests: no tests to run")
	}
	if len(book.added) > 0 {
		fmt.Fprintf(out, "clustertests: repeated: %s\n", strings.Join(book.added, " "))
	}
	fmt.Fprintf(out, "clustertests: %d passed, %d failed, %d skipped\n", passed, failed, skipped)
	fmt.Fprintf(out, "clustertests: took %v\n", time.Since(began).Round(time.Second))
	if failed > 0 || ctx.Err() != nil {
		return errors.Join(context.Cause(ctx), fmt.Errorf("%d tests failed", failed))
	}
	return nil
}

// schedule calls run for each test until ctx ends: for several at a time, and then for those that run alone.
func schedule(ctx context.Context, tests []test, atOnce int, run func(test)) {
	waiting := make(chan test)
	var workers sync.WaitGroup
	for range atOnce {
		workers.Go(func() {
			for t := range waiting {
				run(t)
			}
		})
	}
	for _, t := range tests {
		if !t.alone && ctx.Err() == nil {
			waiting <- t
		}
	}
	close(waiting)
	workers.Wait()
	for _, t := range tests {
		if t.alone && ctx.Err() == nil {
			run(t)
		}
	}
}

// run runs the test in its own process.
func (t test) run(ctx context.Context, o options, templates *pgtest.Templates) result {
	r := result{test: t}
	env, started := templates.Env()
	args := []string{"-test.run=^" + t.name + "$/" + o.within, "-test.v", fmt.Sprint("-test.timeout=", o.timeout), fmt.Sprint("-test.short=", o.short)}
	if o.race {
		args = append(args, "-test.cpu=1") // see test_units in scripts/test
	}
	cmd := exec.CommandContext(ctx, t.path, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 10 * time.Second
	cmd.Dir = t.dir
	cmd.Env = append(env, plainVar+"="+t.plain, pgtest.LenderVar+"="+o.lender,
		"GOPROXY=off", // a test that runs go must not download modules
		"GORACE=atexit_sleep_ms=0 "+os.Getenv("GORACE")) // otherwise each process ends one second later
	var text bytes.Buffer
	cmd.Stdout, cmd.Stderr = &text, &text
	began := time.Now()
	r.failed = cmd.Run() != nil
	r.took = time.Since(began)
	r.output = text.Bytes()
	if s := cmd.ProcessState; s != nil {
		r.cpu = s.UserTime() + s.SystemTime()
	}
	r.skipped = bytes.Contains(r.output, []byte("\n--- SKIP: "+t.name+" "))
	r.servers = started()
	return r
}

// print prints one line for a test that passed, and all output of one that failed.
func (r result) print(out io.Writer) {
	pkg := filepath.Base(r.pkg)
	switch {
	case r.failed:
		fmt.Fprintf(out, "%s\nFAIL\t%s %s\t%.1fs\n", bytes.TrimSpace(r.output), pkg, r.name, r.took.Seconds())
	case r.skipped:
		fmt.Fprintf(out, "skip\t%s %s\t%s\n", pkg, r.name, reason(r.output))
	default:
		fmt.Fprintf(out, "ok\t%s %s\t%.1fs, CPU %.1fs\n", pkg, r.name, r.took.Seconds(), r.cpu.Seconds())
	}
}

// logged matches the lines that a test has logged.
var logged = regexp.MustCompile(`(?m)^ +\S+_test\.go:\d+: (.*)$`)

// reason returns why a test was skipped: the last line that it logged.
func reason(output []byte) string {
	lines := logged.FindAllSubmatch(output, -1)
	if len(lines) == 0 {
		return ""
	}
	return string(lines[len(lines)-1][1])
}
