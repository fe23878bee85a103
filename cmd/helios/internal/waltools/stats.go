package waltools

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/wal/relay"
)

// walStatsCommand prints the status of a relay.
func walStatsCommand() cli.Command {
	return cli.Command{
		Name:    "wal stats",
		Args:    "DSN",
		Summary: "show the status of a relay and its standbys",
		About: `DSN is that of the relay, as in a standby's primary_conninfo:
postgres://repl@relay:5433. psql can show the same status as JSON:

  psql "host=relay port=5433 user=repl replication=1" -c 'SHOW helios_status'

BEHIND is the WAL that a standby has not applied. LAG is the age of the oldest such
WAL at the relay. The exit code is 1 if the relay has no source.`,
		Flags: func(fs *flag.FlagSet) cli.Action {
			w := &walStats{}
			fs.BoolVar(&w.asJSON, "json", false, "print a JSON object")
			fs.DurationVar(&w.timeout, "timeout", 5*time.Second, "maximum `DURATION` to wait for the relay")
			return w.run
		},
	}
}

// walStats is one run of the command.
type walStats struct {
	asJSON  bool
	timeout time.Duration
}

func (w *walStats) run(ctx context.Context, s cli.Streams, args []string) error {
	if len(args) != 1 {
		return cli.UsageError("wal stats: want the DSN of one relay", "helios wal stats postgres://repl@localhost:5433")
	}
	source, err := relay.ParseSource(args[0])
	if err != nil {
		return &cli.ExitError{Code: cli.ExitUsage, Err: fmt.Errorf("wal stats: %w", plainWAL(err)), Hint: "helios help wal stats"}
	}
	ctx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	client, err := replication.Connect(ctx, source[0])
	if err != nil {
		hint := ""
		if e, ok := errors.AsType[*pgconn.PgError](err); ok { // the detail has the reason
			hint = e.Detail
		}
		return cli.Failed(fmt.Errorf("wal stats: %w", err), hint)
	}
	defer client.Close() //nolint:errcheck // the connection was only for this query
	text, err := client.Show(ctx, relay.StatusParameter)
	if err != nil {
		return cli.Failed(fmt.Errorf("wal stats: %w", err), "the server is not a helios relay, or an old version")
	}
	var status relay.Status
	if err := json.Unmarshal([]byte(text), &status); err != nil {
		return cli.Failed(fmt.Errorf("wal stats: the relay's reply is not a valid status: %w", err), "use the same version of helios here and for the relay")
	}
	if w.asJSON {
		err = cli.WriteJSON(s.Out, status)
	} else {
		err = writeWALStats(s.Out, status)
	}
	if err == nil && !status.Connected {
		err = cli.Failed(errors.New("wal stats: the relay has no source"), "")
	}
	return err
}

// writeWALStats writes the status as text.
func writeWALStats(out io.Writer, s relay.Status) error {
	out = cli.PlainText(out)
	source := "connected since " + s.Since.Local().Format(time.DateTime)
	if !s.Connected {
		source = "not connected: " + s.Error
	}
	fmt.Fprintf(out, "source      %s, %s\n", cmp.Or(s.Source, "(none yet)"), source)
	fmt.Fprintf(out, "system      %s, timeline %s\n", s.System, s.Timeline)
	fmt.Fprintf(out, "WAL         %s to %s in memory, %s of it\n", s.Tail, s.Head, cli.ReadableBytes(s.Memory))
	fmt.Fprintf(out, "received    %s in %d messages\n", cli.ReadableBytes(s.Bytes), s.Entries)
	if s.Frames > 0 {
		fmt.Fprintf(out, "frames      %d, %s in %s: %.1f to 1; %d sent again\n",
			s.Frames, cli.ReadableBytes(s.FrameBytes), cli.ReadableBytes(s.CompressedBytes), s.Ratio, s.FramesReused)
	}
	fmt.Fprintf(out, "confirmed   write %s, flush %s, apply %s (%s)\n", s.Confirmed.Write, s.Confirmed.Flush, s.Confirmed.Apply, s.Acknowledge)
	if s.Spool != nil {
		fmt.Fprintf(out, "spool       %s in %s, %s to %s\n", cli.ReadableBytes(s.Spool.Bytes), s.Spool.Dir, s.Spool.Oldest, s.Spool.Flushed)
	}
	for _, name := range slices.Sorted(maps.Keys(s.Slots)) {
		fmt.Fprintf(out, "slot        %s at %s\n", name, s.Slots[name])
	}
	if len(s.Subscribers) == 0 {
		_, err := fmt.Fprintln(out, "subscribers none")
		return err
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "\nSUBSCRIBER\tADDR\tSTATE\tTIMELINE\tSENT\tFLUSH\tAPPLY\tBEHIND\tLAG\tSENT BYTES\n")
	for _, x := range s.Subscribers {
		where := x.Addr
		if x.Via != "" {
			where = "via " + cli.Printable(x.Via)
		}
		behind, lag := "-", "-" // for subscribers that do not apply WAL, such as pg_receivewal
		if x.Confirmed.Apply != 0 {
			behind, lag = cli.ReadableBytes(int64(x.Lag.Behind)), x.Lag.Apply.Round(100*time.Microsecond).String() //nolint:gosec // less than memory
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", cli.Printable(x.Name), where, x.State, x.Timeline, x.Sent,
			x.Confirmed.Flush, x.Confirmed.Apply, behind, lag, cli.ReadableBytes(x.Bytes))
	}
	return table.Flush()
}
