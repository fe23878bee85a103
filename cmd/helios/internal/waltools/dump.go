package waltools

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/wal"
)

// walDumpCommand prints WAL records.
func walDumpCommand() cli.Command {
	return cli.Command{
		Name:    "wal dump",
		Args:    "FILE... | DIRECTORY | DSN",
		Summary: "print WAL records like pg_waldump",
		About: `FILEs are WAL segments in ascending order. A DIRECTORY is a server's pg_wal or data
directory. If a segment exists on two timelines, the newer one is read. A DSN is
helios://app@db1,db2/shop or postgres://…: the WAL then comes from the first node
that answers, up to what it has flushed so far. The role needs the REPLICATION
attribute. Relations have their present names, if the role may connect to their
database.

Each line is like that of pg_waldump, but without the details after the operation.
PostgreSQL 13 to 19 are supported. Standard error reports where the WAL ends and
how that was recognized. The exit code is 1 if the WAL is damaged.`,
		Flags: func(fs *flag.FlagSet) cli.Action {
			d := &walDump{}
			fs.TextVar(&d.from, "from", wal.LSN(0), "`LSN` of the first record; 0/0 for the start of the WAL, or with a DSN, of its newest segment")
			fs.TextVar(&d.to, "to", wal.LSN(0), "`LSN` before which all records begin; 0/0 for no limit")
			fs.IntVar(&d.limit, "limit", 0, "print at most `N` records; 0 for no limit")
			fs.BoolVar(&d.asJSON, "json", false, "print a JSON object for each record")
			fs.BoolVar(&d.follow, "follow", false, "wait for new records; requires a DSN")
			return d.run
		},
	}
}

// walDump is one run of the command.
type walDump struct {
	from, to       wal.LSN // 0 if not given
	limit          int
	asJSON, follow bool

	printed int
	out     *bufio.Writer
	names   relationNames // nil without a connection to a server
}

// A logSource is a stream of WAL.
type logSource interface {
	io.ReadCloser
	// Start returns the position of the first byte that Read returns.
	Start() wal.LSN
}

// run opens the WAL and prints it.
func (d *walDump) run(ctx context.Context, s cli.Streams, args []string) (err error) {
	if err := d.check(args); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	d.out = bufio.NewWriterSize(s.Out, 64<<10)
	source, err := d.open(ctx, s, args)
	if err == nil {
		err = d.print(ctx, s, source)
		err = errors.Join(err, source.Close(), d.out.Flush())
	}
	if d.names != nil {
		d.names.Close()
	}
	switch {
	case ctx.Err() != nil:
		return &cli.ExitError{Code: cli.ExitInterrupted, Err: errors.New("wal dump: interrupted")}
	case errors.Is(err, syscall.EPIPE): // the reader of the output has ended, such as head
		return nil
	}
	return d.failed(err)
}

// check checks the arguments and flags.
func (d *walDump) check(args []string) error {
	dsn := len(args) == 1 && isDSN(args[0])
	var what string
	switch {
	case len(args) == 0:
		what = "want files, a directory or a DSN"
	case d.follow && !dsn:
		what = "--follow requires a DSN"
	case d.limit < 0:
		what = "--limit must not be less than 0"
	case d.to != 0 && d.to < d.from:
		what = "--to is before --from"
	case d.follow && d.to != 0:
		what = "--follow and --to cannot be combined"
	case !dsn && slices.ContainsFunc(args, isDSN):
		what = "a DSN must be the only argument"
	default:
		return nil
	}
	return cli.UsageError("wal dump: "+what, "helios help wal dump")
}

// isDSN reports whether an argument is a DSN and not a file.
func isDSN(arg string) bool { return strings.Contains(arg, "://") }

// open opens the WAL in the files or on the server.
func (d *walDump) open(ctx context.Context, s cli.Streams, args []string) (logSource, error) {
	if !isDSN(args[0]) {
		return openFiles(args, d.from)
	}
	cfg, err := helios.ParseDSN(args[0])
	if err != nil {
		return nil, &cli.ExitError{Code: cli.ExitUsage, Err: cli.Unprefixed(err), Hint: "helios help wal dump"}
	}
	stream, err := openStream(ctx, cfg, d.from, d.follow)
	if err != nil {
		return nil, err
	}
	d.names = newCatalog(ctx, cfg, stream.host, func(err error) {
		fmt.Fprintf(cli.PlainText(s.Err), "wal dump: cannot look up the names of relations: %v\n", err)
	})
	return stream, nil
}

// print prints the requested records.
func (d *walDump) print(ctx context.Context, s cli.Streams, source logSource) error {
	r := wal.NewReader(source, source.Start())
	for d.limit == 0 || d.printed < d.limit {
		if d.follow && !r.Buffered() {
			if err := d.out.Flush(); err != nil {
				return err
			}
		}
		record, err := r.Read()
		switch {
		case err != nil:
			return d.ended(s, r, err)
		case d.to != 0 && record.LSN >= d.to:
			return nil
		case record.LSN < d.from:
			continue
		}
		d.printed++
		if err := d.printRecord(ctx, record); err != nil {
			return err
		}
	}
	return nil
}

// ended reports where the WAL ended. It returns an error if that was not a normal end.
func (d *walDump) ended(s cli.Streams, r *wal.Reader, err error) error {
	end, plainly := errors.AsType[*wal.EndError](err)
	switch {
	case plainly:
		fmt.Fprintf(s.Err, "wal dump: the WAL ends at %s: %s\n", end.LSN, end.Reason)
	case errors.Is(err, io.ErrUnexpectedEOF):
		at, _ := r.Unfinished()
		fmt.Fprintf(s.Err, "wal dump: the record at %s is incomplete: its end is in the next segment\n", at)
	case errors.Is(err, io.EOF):
	default:
		return err
	}
	return nil
}

// failed() adds the command's name and a hint to an error.
func (d *walDump) failed(err error) error {
	if err == nil {
		return nil
	}
	f, ok := errors.AsType[*cli.ExitError](err)
	if !ok {
		f = &cli.ExitError{Code: cli.ExitFailed, Err: err}
	}
	hint := f.Hint
	if _, ok := errors.AsType[*wal.VersionError](err); ok {
		hint = "a newer version of helios may support it"
	}
	if _, ok := errors.AsType[*wal.CorruptError](err); ok {
		hint = "compare the segment with that of another node or of the archive, or check it with pg_waldump"
	}
	return &cli.ExitError{Code: f.Code, Err: fmt.Errorf("wal dump: %w", trimmed(f.Err)), Hint: hint}
}

// trimmed removes the name of package wal from its errors.
func trimmed(err error) error {
	if text, ok := strings.CutPrefix(err.Error(), "wal: "); ok {
		return errors.New(text)
	}
	return cli.Unprefixed(err)
}
