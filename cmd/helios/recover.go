package main

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// logDir is the directory of a companion's consensus log, below its state directory.
const logDir = "log"

// recover removes lost members from the consensus log of a survivor, so that the survivor can
// continue without them. The companion of the survivor must be stopped.
func (f *failoverRun) recover(s cli.Streams, args []string) error {
	lost := strings.FieldsFunc(f.lost, func(r rune) bool { return r == ',' || r == ' ' })
	switch {
	case len(args) > 0 || f.to != "":
		return f.companion.usage("--state changes the voting members only; give no NODE, the primary is chosen afterwards")
	case !f.force:
		return f.companion.usage("--state needs --force, because commits that only the lost nodes have will be lost")
	case f.survivor == "" || len(lost) == 0:
		return f.companion.usage("--state needs --name with the survivor and --lost with the lost nodes")
	}
	if err := f.confirmLost(s, lost); err != nil {
		return err
	}
	dir := filepath.Join(f.state, logDir)
	if _, err := os.Stat(dir); err != nil {
		return cli.Failed(fmt.Errorf("failover: --state: %w", err), f.hintState())
	}
	// The companion must be able to use the files that are written now.
	if err := pgctl.BecomeOwnerOf(dir); err != nil {
		return cli.Failed(fmt.Errorf("failover: %w", err), "run this command as the owner of "+dir)
	}
	left, err := consensus.Recover(consensus.Recovery{
		Dir: dir, Name: f.survivor, Lost: lost,
		Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return cli.Failed(fmt.Errorf("failover: %w", err), f.hintState())
	}
	return f.writeLeft(s.Out, left)
}

func (f *failoverRun) hintState() string {
	return "the companion of " + f.survivor + " must be stopped; its state directory is the data directory with .helios appended, unless configured otherwise"
}

// confirmLost asks the operator to type the names of the lost nodes.
func (f *failoverRun) confirmLost(s cli.Streams, lost []string) error {
	names := strings.Join(lost, ",")
	if f.acceptLoss != "" {
		if f.acceptLoss != names {
			return f.companion.usage("--accept_loss must be the same as --lost: " + names)
		}
		return nil
	}
	if !interactive(s.In) {
		return f.companion.usage("--force needs a terminal for its question; without one use --accept_loss " + names)
	}
	if err := confirmByTyping(s, "Commits that only "+names+" have will be lost, even acknowledged ones. If one of them is still running, or\nreturns with its old state, there are two clusters.", names); err != nil {
		return f.companion.usage(err.Error())
	}
	return nil
}

// writeLeft prints the remaining members and the next steps.
func (f *failoverRun) writeLeft(w io.Writer, left []consensus.Server) error {
	if f.companion.asJSON {
		return cli.WriteJSON(w, left)
	}
	var names, others []string
	for _, s := range left {
		names = append(names, s.Name)
		if s.Name != f.survivor {
			others = append(others, s.Name)
		}
	}
	fmt.Fprintf(w, "remaining members: %s\n", strings.Join(names, ", "))
	if len(others) > 0 {
		fmt.Fprintf(w, "repeat this on %s before you start any companion\n", strings.Join(slices.Compact(others), ", "))
	}
	_, err := fmt.Fprintf(w, `then start helios server as before; if helios status shows no primary, run helios failover --force NODE
then remove the lost members: helios replicas remove %s
a lost node that returns must join as a new one, without its old state and data
`, strings.ReplaceAll(f.lost, ",", ", and "))
	return err
}
