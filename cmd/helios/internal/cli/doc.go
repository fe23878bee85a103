// Package cli has what all subcommands of helios share: the parsing of the command line, help, exit
// codes, and tables and text that are safe for a terminal.
package cli
