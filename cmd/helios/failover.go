package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/server/api"
)

// failoverCommand replaces the primary without its cooperation.
func failoverCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "failover",
		Args:    "[NODE]",
		Summary: "replace a primary that does not answer",
		About: `Without NODE the leader chooses the best candidate. In semisync mode the failover is refused
unless enough standbys answer to exclude the loss of acknowledged commits.

--force does it anyway. Commits that only the lost primary has are then lost, even acknowledged
ones. To confirm this, type the name of the lost node, or give it with --accept_loss.

If more than half of the voting companions are lost permanently, the cluster has no leader. Then
stop the companion of each survivor, and remove the lost nodes from its state:

  helios failover --force --state /var/lib/postgresql/n1.helios --name n1 --lost n2,n3

This uses no companion. It is refused if the remaining companions can still elect a leader.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		f := &failoverRun{companion: c}
		fs.StringVar(&f.to, "to", "", "`NODE`, like the argument")
		fs.BoolVar(&f.force, "force", false, "proceed even if acknowledged commits may be lost")
		fs.StringVar(&f.acceptLoss, "accept_loss", "", "with --force: `NAME` of the node whose commits may be lost")
		fs.StringVar(&f.state, "state", "", "state `DIR` of a survivor's companion, from which --lost is removed")
		fs.StringVar(&f.survivor, "name", "", "with --state: `NAME` of the survivor")
		fs.StringVar(&f.lost, "lost", "", "with --state: `NAMES` of the nodes that are lost permanently, such as n2,n3")
		return f.run
	})
}

// failoverRun is one run of the command.
type failoverRun struct {
	companion             *companion
	to, acceptLoss        string
	state, survivor, lost string
	force                 bool
}

// run gives the order and prints the result.
func (f *failoverRun) run(ctx context.Context, s cli.Streams, args []string) error {
	if f.state != "" {
		return f.recover(s, args)
	}
	node, err := f.companion.optionalNode(args, f.to)
	switch {
	case err == nil && f.survivor+f.lost != "":
		return f.companion.usage("--name and --lost need --state")
	case err != nil:
		return err
	case f.acceptLoss != "" && !f.force:
		return f.companion.usage("--accept_loss needs --force")
	}
	if f.force && f.acceptLoss == "" {
		if err := f.confirm(ctx, s); err != nil {
			return err
		}
	}
	order := api.Failover{To: node, Force: f.force, AcceptLoss: f.acceptLoss}
	return f.companion.sendOrder(ctx, s.Out, func() (*api.Done, error) { return f.companion.client.Failover(ctx, order) })
}

// confirm asks the operator to type the name of the node whose commits may be lost.
func (f *failoverRun) confirm(ctx context.Context, s cli.Streams) error {
	overview, err := f.companion.client.Cluster(ctx)
	if err != nil {
		return err
	}
	lost := overview.Primary
	if lost == "" {
		return f.companion.usage("the cluster has no primary; give the node whose commits may be lost with --accept_loss")
	}
	if !interactive(s.In) {
		return f.companion.usage("--force needs a terminal for its question; without one use --accept_loss " + lost)
	}
	if err := confirmByTyping(s, "Commits that only "+lost+" has will be lost, even acknowledged ones.", lost); err != nil {
		return f.companion.usage(err.Error())
	}
	f.acceptLoss = lost
	return nil
}

// interactive reports whether in is a terminal.
func interactive(in io.Reader) bool {
	file, ok := in.(*os.File)
	return !ok || cli.IsTerminal(file)
}

// confirmByTyping asks for a word, and returns an error if something else is typed.
func confirmByTyping(s cli.Streams, warning, word string) error {
	fmt.Fprintf(s.Err, "%s\nType %s to continue: ", warning, word)
	line, err := bufio.NewReader(s.In).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if strings.TrimSpace(line) != word {
		return fmt.Errorf("%s was not typed: nothing was changed", word)
	}
	return nil
}
