package waltools

import "github.com/heliosdb/helios/cmd/helios/internal/cli"

// Command groups the commands for the write-ahead log.
func Command() cli.Command {
	return cli.Command{
		Name:    "wal",
		Args:    "COMMAND",
		Summary: "relay and inspect write-ahead log (WAL)",
		About:   "helios help wal COMMAND describes a command.",
		Parts:   []cli.Command{walRelayCommand(), walTrackCommand(), walStatsCommand(), walDumpCommand()},
	}
}
