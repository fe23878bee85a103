// Command helios runs the companion server and the commands to operate it. It also shows
// what the driver does with a cluster and with a statement.
//
// Every subcommand has its own file, or its own package below internal. A subcommand declares its
// flags, reads and writes only the streams it is given, and returns an error. [cli.Run] prints the
// error and chooses the exit code:
//
//	helios: <what>
//	hint: <next step>
//
// # Invariants
//
//   - Only main ends the process, so that every deferred clean-up has run.
//   - Results are written to the standard output, and everything else to the standard
//     error.
//   - Passwords are never printed.
package main

import (
	"context"
	"os"
	"slices"

	"github.com/heliosdb/helios/cmd/helios/internal/advise"
	"github.com/heliosdb/helios/cmd/helios/internal/bench"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/cmd/helios/internal/demo"
	"github.com/heliosdb/helios/cmd/helios/internal/waltools"
	"github.com/heliosdb/helios/internal/bench/walbench"
	"github.com/heliosdb/helios/internal/companion/guard"
	"github.com/heliosdb/helios/server/zstd"
)

func main() {
	// A companion starts this program again as the guard of its server.
	if code, is := guard.Child(); is {
		os.Exit(code)
	}
	// The relay benchmark runs parts of its work in child processes, which are this program.
	if code, is := walbench.Child(zstd.Codec{}); is {
		os.Exit(code)
	}
	os.Exit(cli.Run(context.Background(), commands(), os.Args[1:], cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}))
}

// commands returns all commands in the order of the help. It cannot be a variable, because the
// command "help" uses it: the variable would depend on itself.
func commands() []cli.Command {
	return withSuggestions(slices.Concat(
		cli.Under("Run a node", serverCommand(), configCommand(), certCommand(), leaveCommand(), demo.Command()),
		cli.Under("Look at a cluster", statusCommand(), doctorCommand(), watchCommand(), topologyCommand(), historyCommand(), lagCommand()),
		cli.Under("Change the primary", switchoverCommand(), promoteCommand(), failoverCommand(), pauseCommand(), resumeCommand(), dismissCommand()),
		cli.Under("Work on nodes", maintenanceCommand(), replicasCommand(), restartCommand(), reinitCommand(), upgradeCommand()),
		cli.Under("Configure a cluster", settingsCommand(), parametersCommand(), hbaCommand()),
		cli.Under("Connect programs", dsnCommand(), pingCommand(), advise.Command()),
		cli.Under("Others", waltools.Command(), bench.Command(), cli.Completion(commands), cli.Man(commands), versionCommand(), cli.Help(commands)),
	))
}
