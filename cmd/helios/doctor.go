package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/server/doctor"
)

// doctorCommand finds problems of a cluster.
func doctorCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "doctor",
		Summary: "find problems of a cluster and how to solve them",
		About: `It queries the companions, which check the disks, logins and configuration files of their
nodes. With --dsn it also queries all PostgreSQL servers, as the user of the DSN, and with
--pgdata, --state and --tls it checks files on this machine. It changes nothing.

An outage comes first: no write is acknowledged. Risks follow, and then notes. Below each cause,
"also" lists what only follows from it. The exit code is 1 if there is an outage or a risk.
With --json, each node has its own finding.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		e := &doctorRun{companion: c}
		fs.StringVar(&e.dsn, "dsn", "", "`DSN` for queries to PostgreSQL, on its hosts and on all members")
		fs.StringVar(&e.pgdata, "pgdata", "", "data `DIR` on this machine")
		fs.StringVar(&e.superuser, "superuser", "", "`NAME` of the superuser of the server in --pgdata (postgres)")
		fs.StringVar(&e.state, "state", "", "state `DIR` of the companion on this machine; by default --pgdata with .helios appended")
		return e.run
	})
}

// doctorRun is one run of the command.
type doctorRun struct {
	companion                     *companion
	dsn, pgdata, state, superuser string
}

// run checks the cluster and prints the findings.
func (e *doctorRun) run(ctx context.Context, s cli.Streams, args []string) error {
	if err := e.companion.noArguments(args); err != nil {
		return err
	}
	request, err := e.request()
	if err != nil {
		return &cli.ExitError{Code: cli.ExitUsage, Err: fmt.Errorf("doctor: --dsn: %w", cli.Unprefixed(err)), Hint: "helios help doctor"}
	}
	findings := doctor.Look(ctx, request)
	problems := 0
	for i := range findings {
		if findings[i].Severity == doctor.Problem && findings[i].Cause == "" {
			problems++
		}
	}
	if e.companion.asJSON {
		err = cli.WriteJSON(s.Out, append([]doctor.Finding{}, findings...))
	} else {
		err = writeFindings(s.Out, findings)
	}
	if err == nil && problems > 0 {
		err = cli.Failed(fmt.Errorf("doctor: %s", cli.Count(problems, "problem")), "")
	}
	return err
}

// request returns the configuration of the check.
func (e *doctorRun) request() (doctor.Request, error) {
	c := e.companion
	r := doctor.Request{
		Addrs: c.addresses(), Options: c.options, Timeout: c.timeout,
		PGData: e.pgdata, State: e.state, Superuser: e.superuser, Certs: cmp.Or(c.tls, os.Getenv("HELIOS_TLS")),
		Secrets: []string{c.options.Token}, Apart: c.asJSON,
	}
	if r.State == "" && r.PGData != "" {
		r.State = strings.TrimRight(r.PGData, "/") + ".helios"
	}
	if e.dsn == "" {
		return r, nil
	}
	cfg, err := helios.ParseDSN(e.dsn)
	if err != nil {
		return r, err
	}
	for _, host := range cfg.Hosts {
		r.Servers = append(r.Servers, host.String())
	}
	r.Secrets = append(r.Secrets, cfg.Password)
	r.Connect = func(addr string) (*pgx.ConnConfig, error) { return connectTo(cfg, addr) }
	return r, nil
}

// connectTo returns the configuration for a connection to the server at addr, based on
// cfg.
func connectTo(cfg *helios.Config, addr string) (*pgx.ConnConfig, error) {
	for _, host := range cfg.Hosts {
		if host.String() == addr {
			return cfg.ConnConfig(host)
		}
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return nil, err
	}
	return cfg.ConnConfig(helios.Host{Host: host, Port: uint16(n)})
}

// writeFindings writes all findings.
func writeFindings(w io.Writer, findings []doctor.Finding) error {
	var text strings.Builder
	for i := range findings {
		text.WriteString(findingText(&findings[i], cli.Colourful(w), true))
	}
	_, err := io.WriteString(w, cmp.Or(text.String(), "no problems found\n"))
	return err
}

// findingText returns the lines of a cause, with its reason if why is true, or the one line of an effect.
func findingText(f *doctor.Finding, colours, why bool) string {
	if f.Cause != "" {
		return cli.Paint("    also: "+cli.Printable(f.Headline()), cli.Dim, colours) + "\n"
	}
	shade := map[doctor.Level]cli.Shade{doctor.LevelOutage: cli.Bad, doctor.LevelRisk: cli.Warn, doctor.LevelNote: cli.Dim}[f.Level]
	text := cli.Paint(string(f.Level), shade, colours) + "  " + cli.Printable(f.Headline()) + "\n"
	if why {
		text += "    why:  " + cli.Printable(f.Why) + "\n"
	}
	return text + "    do:   " + cli.Printable(f.Fix) + "\n"
}
