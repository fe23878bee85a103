// Package cli has what all subcommands of helios share: the parsing of the command line, help,
// completion, man pages, exit codes, and tables and text that are safe for a terminal.
package cli
