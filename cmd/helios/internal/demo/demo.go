package demo

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/netns"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/wait"
)

// Command runs a cluster on this machine, and breaks it under load.
func Command() cli.Command {
	return cli.Command{
		Name:    "demo",
		Summary: "start a cluster on this machine, break it under load, and count errors",
		About: `It starts three companions (helios server), each with its own PostgreSQL, in a
temporary directory, and reads and writes through the driver. After a third of
the time the primary's node fails, and the companions promote another one. Later
the node returns and becomes a replica. At the end all servers and files are
removed, also after Ctrl-C.

The fault, --nemesis:

  crash       SIGKILL to its companion and all processes of its PostgreSQL
  freeze      SIGSTOP to all of them, like a machine that hangs
  partition   its network is disconnected. Each node is in a network namespace;
              this needs root and Linux
  switchover  no fault: another node takes over, as with helios switchover

Counted are:

  stale reads  a session has read data older than its own write
  lost writes  an acknowledged write is missing on the last primary
  dual acks    writes that an old primary acknowledged after a new one had begun
  errors       all other errors that a call returned, except:
  unknown      writes in progress when the primary failed. The driver returns
               ErrOutcomeUnknown, so the writer looks for the row, and repeats the
               write if it is missing. With --semisync the driver has resolve=all,
               and finds out the outcome itself
  write gap    longest time without an acknowledged write since the fault

Besides the driver's clients there is an outsider, which writes directly to the
primary's PostgreSQL. It does not use helios, never changes to the new primary, and
in a partition it is on the old primary's side. Dual acks would show there.

Replication is asynchronous unless --semisync is given. A primary that fails may
then have acknowledged writes that no replica has. They are counted as lost.
The driver reports them to the sessions that wrote them (ErrWriteLost). It may
report too many, because it knows only an upper bound of a write's WAL position.
This is no error. With --semisync, and in a switchover, nothing may be lost.

The exit code is 1 after stale reads, dual acks or errors, if a write was lost that
must not be lost, or if a lost write was acknowledged more than a second before the
fault.

With --no-companion there are no companions: a primary and two replicas with
asynchronous replication, of which the demo itself promotes one after the crash.
Before the crash it waits for the replicas, so nothing may be lost.`,
		Flags: func(fs *flag.FlagSet) cli.Action {
			d := &demo{}
			fs.DurationVar(&d.duration, "duration", 15*time.Second, "`DURATION` of the load")
			fs.IntVar(&d.readers, "readers", 8, "`N` readers of the rows that one handle writes")
			fs.IntVar(&d.writers, "writers", 4, "`N` writers that read their own rows, each in its own session")
			fs.StringVar((*string)(&d.nemesis), "nemesis", string(crash), "`FAULT` of the primary: crash, freeze, partition or switchover")
			fs.BoolVar(&d.semisync, "semisync", false, "commits wait for a replica, so that nothing may be lost")
			fs.BoolVar(&d.alone, "no-companion", false, "without companions: the demo promotes a replica itself")
			fs.StringVar(&d.logFile, "log", "", "append the output of the companions to `FILE`")
			fs.BoolVar(&d.asJSON, "json", false, "print only the summary, as a JSON object")
			return d.run
		},
	}
}

// demo is one run of the command.
type demo struct {
	duration         time.Duration
	readers, writers int
	nemesis          nemesis
	semisync, alone  bool
	logFile          string
	asJSON           bool

	screen  *screen
	scene   scene
	db      *sql.DB
	driver  *helios.Cluster
	load    *load
	struck  time.Time // when the primary failed
	result  Summary   // filled in during the run
	remains error     // why servers or files of the demo may still exist
}

// A scene is a cluster on this machine together with its fault.
type scene interface {
	// start starts the cluster. If that fails, it removes the cluster again. An error that wraps
	// companions.ErrRemains means that processes or files may be left.
	start(ctx context.Context) error
	// open returns a handle of the driver.
	open() (*sql.DB, error)
	// ready prints the introduction and prepares the fault. It is called before the load begins.
	ready(ctx context.Context) error
	// nodes returns all nodes, running or not.
	nodes() []demoNode
	// strike breaks the primary, and returns when there is a new one.
	strike(ctx context.Context) error
	// mend repairs the old primary, and returns when the cluster is complete.
	mend(ctx context.Context) error
	// conclude adds the scene's own figures to the result. It is called after the load has ended.
	conclude(ctx context.Context) error
	// primary connects to the newest primary without the driver.
	primary(ctx context.Context) (*pgx.Conn, error)
	// close stops the cluster and removes its files.
	close() error
}

// A demoNode is the name and address of a node.
type demoNode struct{ name, addr string }

// Limits of the flags.
const (
	minDuration = 2 * time.Second
	maxClients  = 200
)

// run checks the flags, runs the demo until it ends or a signal arrives, and prints the
// result.
func (d *demo) run(ctx context.Context, s cli.Streams, args []string) error {
	if err := d.check(args); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	defer context.AfterFunc(ctx, stop)() // a second signal ends the process without clean-up
	defer surviveBrokenPipes()()
	d.screen = newScreen(s.Out, d.asJSON)
	d.screen.broken = stop
	err := d.play(ctx)
	d.screen.finish()
	switch {
	case ctx.Err() != nil:
		return &cli.ExitError{Code: cli.ExitInterrupted, Err: d.interrupted()}
	case errors.Is(err, pgtest.ErrUnavailable):
		return cli.Failed(fmt.Errorf("demo: %w", cli.NoPostgres()), cli.HintNoPostgres)
	case err != nil:
		return cli.Failed(fmt.Errorf("demo: %w", err), d.hint())
	}
	if err := d.result.write(s.Out, d.asJSON); err != nil {
		return err
	}
	if err := d.result.verdict(); err != nil {
		return cli.Failed(fmt.Errorf("demo: %w", err), "the summary shows the first errors")
	}
	return nil
}

// surviveBrokenPipes prevents SIGPIPE from ending the process when a reader such as head
// exits, because the clean-up must still run. The returned function restores the default.
func surviveBrokenPipes() (undo func()) {
	pipes := make(chan os.Signal, 1)
	signal.Notify(pipes, syscall.SIGPIPE)
	return func() { signal.Stop(pipes) }
}

// interrupted returns the error after a signal.
func (d *demo) interrupted() error {
	if d.remains != nil {
		return fmt.Errorf("demo: interrupted; servers or files may be left: %w", d.remains)
	}
	return errors.New("demo: interrupted; its servers and files were removed")
}

// hint returns the hint if the demo itself failed.
func (d *demo) hint() string {
	if d.alone || d.logFile != "" {
		return ""
	}
	return "save the output of the companions with --log FILE"
}

// check validates the flags.
func (d *demo) check(args []string) error {
	var what string
	switch {
	case len(args) > 0:
		what = "takes no arguments"
	case d.duration < minDuration:
		what = fmt.Sprintf("--duration must be at least %v", minDuration)
	case d.readers < 1 || d.readers > maxClients:
		what = fmt.Sprintf("--readers must be from 1 to %d", maxClients)
	case d.writers < 1 || d.writers > maxClients:
		what = fmt.Sprintf("--writers must be from 1 to %d", maxClients)
	case !slices.Contains(nemeses, d.nemesis):
		what = fmt.Sprintf("--nemesis is one of %s", join(nemeses))
	case d.alone && (d.nemesis != crash || d.semisync || d.logFile != ""):
		what = "--no-companion excludes --nemesis, --semisync and --log"
	case d.nemesis == partition:
		if err := netns.Available(); err != nil {
			return cli.Failed(fmt.Errorf("demo: --nemesis partition: %w", err), "the other faults need neither root nor Linux")
		}
		return nil
	default:
		return nil
	}
	return cli.UsageError("demo: "+what, "helios help demo")
}

// play starts the cluster, runs the demo, and stops the cluster.
func (d *demo) play(ctx context.Context) (err error) {
	if _, err := pgctl.FindBinaries(); err != nil {
		return fmt.Errorf("%w: %w", pgtest.ErrUnavailable, err)
	}
	d.scene = d.newScene()
	if err := d.scene.start(ctx); err != nil {
		if errors.Is(err, companions.ErrRemains) {
			d.remains = err
		}
		return err
	}
	defer func() {
		d.remains = d.scene.close()
		err = errors.Join(err, d.remains)
	}()
	d.db, err = d.scene.open()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.db.Close()) }()
	d.driver, err = helios.ClusterOf(d.db)
	if err != nil {
		return err
	}
	d.load = newLoad(d.db, d.writers, d.readers)
	d.load.mayTell = !d.alone && d.nemesis != switchover
	if err := d.load.prepare(ctx); err != nil {
		return err
	}
	if err := d.scene.ready(ctx); err != nil {
		return err
	}
	return d.underLoad(ctx)
}

// newScene returns the cluster for the flags.
func (d *demo) newScene() scene {
	if d.alone {
		return &standaloneScene{demo: d}
	}
	return &companionScene{demo: d}
}

// mayLose reports whether the last acknowledged writes before the fault may be lost.
func (d *demo) mayLose() bool { return !d.alone && !d.semisync && d.nemesis != switchover }

// introduce prints the nodes, the load and the planned fault.
func (d *demo) introduce(dsn, story string) {
	var nodes []string
	for _, n := range d.scene.nodes() {
		nodes = append(nodes, n.name+" "+n.addr)
	}
	d.screen.say("nodes    %s", strings.Join(nodes, ", "))
	d.screen.say(`driver   sql.Open("helios", %q)`, dsn+"&consistency=global")
	d.screen.say("load     %d sessions that read their own writes, %d readers of the rows of one more writer", d.writers, d.readers)
	d.screen.say("story    %v of load; after a third of it %s", d.duration, story)
}

// underLoad runs the load, with the fault in the middle. Clients that hang are ended by a
// time limit.
func (d *demo) underLoad(ctx context.Context) error {
	limit := d.duration + 4*patience
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("the clients have not finished within %v", limit))
	defer cancel()
	began := time.Now()
	d.screen.begin(d.figures)
	d.load.start(ctx)
	err := d.story(ctx, began)
	d.load.stop()
	took := time.Since(began)
	d.screen.finish()
	if err = cmp.Or(err, context.Cause(ctx)); err != nil {
		return errors.Join(err, d.load.firstError())
	}
	return d.conclude(ctx, took)
}

// patience is the time limit of the failover. The limit of the repair is twice as long.
const patience = 30 * time.Second

// step runs one part of the demo with a time limit.
func step(ctx context.Context, limit time.Duration, what string, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("%s has not finished within %v", what, limit))
	defer cancel()
	return do(ctx)
}

// story breaks the cluster after a third of the time, and repairs it later.
func (d *demo) story(ctx context.Context, began time.Time) error {
	if err := wait.For(ctx, time.Until(began.Add(d.duration/3))); err != nil {
		return err
	}
	if err := step(ctx, patience, "the failover", d.scene.strike); err != nil {
		return err
	}
	if err := wait.For(ctx, time.Until(began.Add(d.duration/2))); err != nil {
		return err
	}
	if err := step(ctx, 2*patience, "the repair", d.scene.mend); err != nil {
		return err
	}
	end := began.Add(d.duration)
	if least := time.Now().Add(minDuration / 2); end.Before(least) {
		end = least
	}
	return wait.For(ctx, time.Until(end))
}

// lateAcks is the length of a period that ends with the fault. In async mode, writes acknowledged
// in this period may be lost.
const lateAcks = time.Second

// conclude compares the acknowledged writes with the rows on the primary, and completes
// the summary.
func (d *demo) conclude(ctx context.Context, took time.Duration) error {
	f, stats := d.figures(), d.driver.Stats()
	if err := d.scene.conclude(ctx); err != nil {
		return err
	}
	conn, err := d.scene.primary(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // if the connection breaks, judge returns the error
	v, err := d.load.judge(ctx, conn, d.struck.Add(-lateAcks))
	if err != nil {
		return err
	}
	r := &d.result
	f.Stale = v.stale
	r.figures, r.Lost, r.lostEarly, r.mayLose = f, v.lost, v.early, d.mayLose()
	r.Told, r.DualAcks = d.load.told.Load(), d.load.terms.dualAcks()
	r.DurationMS, r.GapMS = cli.Milliseconds(took), cli.Milliseconds(d.load.longestGap())
	r.Retries = stats.Retries
	r.ReadsOnPrimary = r.oldReads + f.ReadsByNode[r.Primaries[1]] - r.replicaReads
	r.FirstErrors = d.load.firstErrors()
	return nil
}

// readsOn returns the number of reads that a node has answered.
func (d *demo) readsOn(name string) uint64 { return d.figures().ReadsByNode[name] }

// figures returns the counts so far.
func (d *demo) figures() figures {
	f := d.load.figures()
	stats := d.driver.Stats()
	f.ReadsByNode = make(map[string]uint64)
	for _, n := range d.scene.nodes() {
		f.ReadsByNode[n.name] = stats.Reads[n.addr]
	}
	return f
}
