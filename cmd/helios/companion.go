package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/server/config"
)

// localCompanions are the default addresses of companions. A cluster on one machine uses
// neighbouring ports.
const localCompanions = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103"

// A companion contains the flags of a command that sends requests to companions. After a call of
// open, it also contains the client.
type companion struct {
	name                  string // name of the command, for errors
	addrs, tls, tokenFile string
	timeout               time.Duration
	asJSON                bool

	options client.Options
	client  *client.Client
}

// flags declares the flags that all commands with companions have in common.
func (c *companion) flags(fs *flag.FlagSet) {
	fs.StringVar(&c.addrs, "companion", "", "`ADDRS` of companions, host:port,host:port; by default HELIOS_COMPANION, or those on this machine")
	fs.StringVar(&c.tls, "tls", "", "`DIR` with ca.crt and the certificate of a node or a client; by default HELIOS_TLS")
	fs.StringVar(&c.tokenFile, "token_file", "", "`FILE` with the token for commands; by default HELIOS_TOKEN_FILE")
	fs.DurationVar(&c.timeout, "timeout", 5*time.Second, "longest `DURATION` to wait for a companion")
	fs.BoolVar(&c.asJSON, "json", false, "print JSON")
}

// companionCommand returns a command that uses companions. bind declares the other flags of the
// command and returns the command's action.
func companionCommand(base cli.Command, bind func(*flag.FlagSet, *companion) cli.Action) cli.Command {
	base.Flags = func(fs *flag.FlagSet) cli.Action {
		c := &companion{name: base.Name}
		do := bind(fs, c)
		c.flags(fs)
		return func(ctx context.Context, s cli.Streams, args []string) error {
			if err := c.open(); err != nil {
				return err
			}
			defer c.client.Close()
			return c.explain(do(ctx, s, args))
		}
	}
	return base
}

// show returns the action of a command that sends one query. With --json it prints the answer as
// JSON. Otherwise the function tell prints the answer.
func show[Answer any](c *companion, ask func(context.Context) (Answer, error), tell func(io.Writer, Answer) error) cli.Action {
	return func(ctx context.Context, s cli.Streams, args []string) error {
		if err := c.noArguments(args); err != nil {
			return err
		}
		answer, err := ask(ctx)
		switch {
		case err != nil:
			return err
		case c.asJSON:
			return cli.WriteJSON(s.Out, answer)
		}
		return tell(s.Out, answer)
	}
}

// noArguments returns an error if there are arguments.
func (c *companion) noArguments(args []string) error {
	if len(args) > 0 {
		return c.usage(fmt.Sprintf("unexpected argument %q", args[0]))
	}
	return nil
}

// usage returns an error about the command line.
func (c *companion) usage(what string) error {
	return cli.UsageError(c.name+": "+what, "helios help "+c.name)
}

// oneNode returns the only argument, the name of a node.
func (c *companion) oneNode(args []string) (string, error) {
	if len(args) != 1 || args[0] == "" {
		return "", c.usage("want the name of one node; helios status lists the nodes")
	}
	return args[0], nil
}

// open creates the client. It does not connect yet.
func (c *companion) open() error {
	if c.timeout <= 0 {
		return c.usage("--timeout must be more than 0")
	}
	c.options.Timeout = c.timeout
	var err error
	if dir := cmp.Or(c.tls, os.Getenv("HELIOS_TLS")); dir != "" {
		var identity *certs.Identity
		if identity, err = certs.Load(dir, nil); err == nil {
			c.options.TLS, c.options.DialTLS = identity.Client(), identity.DialTLS
		}
	}
	if err != nil {
		return cli.Failed(fmt.Errorf("%s: %w", c.name, err), "create a certificate with helios cert, and give its directory with --tls")
	}
	if file := cmp.Or(c.tokenFile, os.Getenv("HELIOS_TOKEN_FILE")); file != "" {
		c.options.Token, err = config.ReadToken(file)
		if err != nil {
			return cli.Failed(fmt.Errorf("%s: %w", c.name, err), "")
		}
	}
	c.client, err = client.New(c.addresses(), c.options)
	if err != nil {
		return c.usage("--companion: " + err.Error())
	}
	return nil
}

// addresses returns the addresses of the companions.
func (c *companion) addresses() []string {
	return strings.Split(cmp.Or(c.addrs, os.Getenv("HELIOS_COMPANION"), localCompanions), ",")
}

// explain adds the exit code and a hint to an error of the client.
func (c *companion) explain(err error) error {
	if err == nil {
		return nil
	}
	if _, done := errors.AsType[*cli.ExitError](err); done {
		return err
	}
	f := &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("%s: %w", c.name, err)}
	told, refused := errors.AsType[*api.Error](err)
	switch {
	case refused:
		f.Hint = cmp.Or(told.Hint, hintOf(told.Code))
		if !isTemporary(told.Code) {
			f.Code = cli.ExitRefused
		}
	case errors.Is(err, client.ErrUnanswered):
		f.Hint = "check the outcome with helios status"
	case errors.Is(err, client.ErrAway):
		f.Code, f.Hint = cli.ExitAway, c.hintAway(err)
	}
	return f
}

// isTemporary reports whether the same request may succeed soon.
func isTemporary(code api.Code) bool {
	switch code { //nolint:exhaustive // all others concern the request itself
	case api.CodeInternal, api.CodeNoLeader, api.CodeNotLeader, api.CodeBusy, api.CodeClosing, api.CodeTimeout:
		return true
	default:
		return false
	}
}

// hintOf returns the hint for a refusal if the companion has sent none.
func hintOf(code api.Code) string {
	switch code { //nolint:exhaustive // the others need no hint
	case api.CodeUnauthorized, api.CodeForbidden:
		return "give a token with --token_file, or a certificate with --tls"
	case api.CodeNoSuchNode:
		return "helios status lists the nodes"
	case api.CodeNoLeader:
		return "more than half of the voting companions must be running; helios doctor shows which are not"
	default:
		return ""
	}
}

// hintAway returns the hint if no companion answers.
func (c *companion) hintAway(err error) string {
	switch {
	case strings.Contains(err.Error(), "malformed HTTP response") || strings.Contains(err.Error(), "server gave HTTP response to HTTPS"):
		return "only one side uses TLS: give the directory of a certificate with --tls"
	case c.addrs == "" && os.Getenv("HELIOS_COMPANION") == "":
		return "give the address of a companion with --companion host:port or in HELIOS_COMPANION"
	}
	return "check that they are running on these ports; see journalctl -u helios, or start helios server in the foreground"
}
