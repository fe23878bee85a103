package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/companion/certs"
)

// certCommand groups the commands for certificates.
func certCommand() cli.Command {
	return cli.Command{
		Name:    "cert",
		Args:    "COMMAND",
		Summary: "create, renew and show the certificates of a cluster",
		About: `A certificate authority signs the certificates of nodes and operators:

  helios cert init --dir ca
  helios cert node --dir ca --name n1 --host db1,10.0.0.1
  helios cert client --dir ca --name ops

Each command creates a directory, such as ca/n1. Copy it to the machine, and give it there with
--tls. Everyone with ca.key can create certificates: do not keep it on the servers.`,
		Parts: []cli.Command{certInitCommand(), certNodeCommand(), certClientCommand(), certRenewCommand(), certShowCommand()},
	}
}

// certRun is one run of a command that creates a certificate.
type certRun struct {
	name    string // name of the command
	request certs.Request
	hosts   string
	local   bool
}

// certMaker returns a command that creates a certificate.
func certMaker(base cli.Command, bind func(*flag.FlagSet, *certRun) cli.Action) cli.Command {
	base.Flags = func(fs *flag.FlagSet) cli.Action {
		m := &certRun{name: base.Name}
		fs.StringVar(&m.request.Dir, "dir", "ca", "`DIR` of the certificate authority")
		do := bind(fs, m)
		return func(ctx context.Context, s cli.Streams, args []string) error {
			m.request.Now = time.Now()
			return m.explain(do(ctx, s, args))
		}
	}
	return base
}

// leafFlags declares the flags that the commands for node and client certificates have in common.
func (m *certRun) leafFlags(fs *flag.FlagSet) {
	fs.StringVar(&m.request.Name, "name", "", "`NAME` of the node or client")
	fs.StringVar(&m.request.Out, "out", "", "`DIR` for the files; by default NAME below --dir")
	m.makerFlags(fs, certs.LeafDays)
}

// makerFlags declares the flags that all commands for new certificates have in common.
func (m *certRun) makerFlags(fs *flag.FlagSet, days int) {
	fs.IntVar(&m.request.Days, "days", days, "valid for `N` days")
	fs.BoolVar(&m.request.Force, "force", false, "overwrite existing files")
}

// check validates the command line.
func (m *certRun) check(args []string) error {
	switch {
	case len(args) > 0:
		return cli.UsageError(fmt.Sprintf("%s: unexpected argument %q", m.name, args[0]), "helios help "+m.name)
	case m.request.Days < 1:
		return cli.UsageError(m.name+": --days must be 1 or more", "helios help "+m.name)
	}
	return nil
}

// explain adds a hint to an error.
func (m *certRun) explain(err error) error {
	if _, done := errors.AsType[*cli.ExitError](err); done || err == nil {
		return err
	}
	hint := ""
	switch {
	case errors.Is(err, os.ErrExist):
		err, hint = fmt.Errorf("%s: %s", m.name, strings.ReplaceAll(err.Error(), "file already exists", "already exists")), "use --force to overwrite it, or helios cert renew to renew it"
		return cli.Failed(err, hint)
	case errors.Is(err, os.ErrNotExist):
		hint = "create a certificate authority with helios cert init"
	}
	return cli.Failed(fmt.Errorf("%s: %w", m.name, err), hint)
}

// certInitCommand creates a certificate authority.
func certInitCommand() cli.Command {
	return certMaker(cli.Command{
		Name:    "cert init",
		Summary: "create the certificate authority of a cluster",
		About:   "This is the first step. Everyone with ca.key can create the certificate of a node.",
	}, func(fs *flag.FlagSet, m *certRun) cli.Action {
		m.makerFlags(fs, certs.AuthorityDays)
		return func(_ context.Context, s cli.Streams, args []string) error {
			if err := m.check(args); err != nil {
				return err
			}
			if err := certs.Init(m.request); err != nil {
				return err
			}
			_, err := fmt.Fprintf(s.Out, "created %s and %s; do not keep the key on the servers\n",
				filepath.Join(m.request.Dir, certs.AuthorityFile), filepath.Join(m.request.Dir, certs.AuthorityKeyFile))
			return err
		}
	})
}

// certNodeCommand creates a node's certificate.
func certNodeCommand() cli.Command {
	return certMaker(cli.Command{
		Name:    "cert node",
		Args:    "--name NAME --host HOSTS",
		Summary: "create the certificate of a node",
		About: `HOSTS are all names and addresses at which other nodes, drivers and operators reach the
node. The common name is helios, so that PostgreSQL can use the certificate too: for the server,
and for the role helios.`,
	}, func(fs *flag.FlagSet, m *certRun) cli.Action {
		m.leafFlags(fs)
		fs.StringVar(&m.hosts, "host", "", "`HOSTS`, separated by commas")
		fs.BoolVar(&m.local, "local", false, "add localhost, 127.0.0.1 and ::1")
		return func(_ context.Context, s cli.Streams, args []string) error {
			if err := m.check(args); err != nil {
				return err
			}
			for host := range strings.SplitSeq(m.hosts, ",") {
				if host = strings.TrimSpace(host); host != "" {
					m.request.Hosts = append(m.request.Hosts, host)
				}
			}
			if m.local {
				m.request.Hosts = append(m.request.Hosts, "localhost", "127.0.0.1", "::1")
			}
			dir, err := certs.Node(m.request)
			return m.made(s.Out, dir, err, "created ca.crt, node.crt and node.key; copy them to the node for helios server --tls")
		}
	})
}

// made() prints a line about the new files in dir, or returns err if it is not nil.
func (m *certRun) made(w io.Writer, dir string, err error, text string) error {
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(w, "%s: %s\n", dir, text)
	return err
}

// certClientCommand creates an operator's certificate.
func certClientCommand() cli.Command {
	return certMaker(cli.Command{
		Name:    "cert client",
		Args:    "--name NAME",
		Summary: "create the certificate of an operator or a program",
		About:   "The certificate permits orders to companions. It does not identify a node, and in PostgreSQL only the role NAME.",
	}, func(fs *flag.FlagSet, m *certRun) cli.Action {
		m.leafFlags(fs)
		return func(_ context.Context, s cli.Streams, args []string) error {
			if err := m.check(args); err != nil {
				return err
			}
			dir, err := certs.Client(m.request)
			return m.made(s.Out, dir, err, "created ca.crt, client.crt and client.key; give the directory with --tls or in HELIOS_TLS")
		}
	})
}

// certRenewCommand renews certificates.
func certRenewCommand() cli.Command {
	return certMaker(cli.Command{
		Name:    "cert renew",
		Args:    "[DIR...]",
		Summary: "renew certificates with the same names",
		About: `DIR is the directory of a node or client, which also gets a new key. Without DIR the
certificate authority is renewed. It keeps its key, so the certificates that it has signed
stay valid. Companions and their PostgreSQL load new files within a second, without a restart.`,
	}, func(fs *flag.FlagSet, m *certRun) cli.Action {
		fs.IntVar(&m.request.Days, "days", 0, "valid for `N` days; by default as long as before")
		return func(_ context.Context, s cli.Streams, args []string) error {
			if m.request.Days < 0 {
				return cli.UsageError(m.name+": --days must not be negative", "helios help "+m.name)
			}
			if len(args) == 0 {
				args = []string{m.request.Dir}
			}
			for _, dir := range args {
				if err := certs.Renew(m.request, dir); err != nil {
					return err
				}
				if _, err := fmt.Fprintf(s.Out, "%s: renewed\n", dir); err != nil {
					return err
				}
			}
			return nil
		}
	})
}

// certShowCommand shows certificates.
func certShowCommand() cli.Command {
	return cli.Command{
		Name:    "cert show",
		Args:    "DIR...",
		Summary: "show certificates and their expiry",
		About:   "The exit code is 1 if a certificate cannot be used.",
		Flags: func(fs *flag.FlagSet) cli.Action {
			asJSON := fs.Bool("json", false, "print a JSON array")
			return func(_ context.Context, s cli.Streams, args []string) error {
				if len(args) == 0 {
					return cli.UsageError("cert show: want directories", "helios help cert show")
				}
				return showCerts(s.Out, args, *asJSON, time.Now())
			}
		},
	}
}

// showCerts prints the certificates in dirs.
func showCerts(w io.Writer, dirs []string, asJSON bool, now time.Time) error {
	var all []certs.Info
	for _, dir := range dirs {
		infos, err := certs.Show(dir, now)
		if err != nil {
			return cli.Failed(fmt.Errorf("cert show: %w", err), "")
		}
		all = append(all, infos...)
	}
	err := writeCerts(w, all, asJSON, now)
	for i := range all {
		if err == nil && all[i].Problem != "" {
			err = cli.Failed(fmt.Errorf("cert show: %s: %s", all[i].File, all[i].Problem), "renew it with helios cert renew")
		}
	}
	return err
}

// writeCerts writes a line for each certificate.
func writeCerts(w io.Writer, all []certs.Info, asJSON bool, now time.Time) error {
	if asJSON {
		return cli.WriteJSON(w, all)
	}
	t := cli.NewTable("FILE", "KIND", "NAME", "HOSTS", "UNTIL", "LEFT", "PROBLEM")
	for i := range all {
		info := &all[i]
		left := info.NotAfter.Sub(now)
		t.Add(cli.Cell{Text: info.File}, cli.Cell{Text: info.Kind}, cli.Cell{Text: info.Name}, cli.Cell{Text: strings.Join(info.Hosts, ",")},
			cli.Cell{Text: info.NotAfter.UTC().Format("2006-01-02")}, cli.Cell{Text: fmt.Sprintf("%dd", int(left.Hours()/24))}, cli.Cell{Text: info.Problem, Shade: cli.Bad})
	}
	return t.Write(w)
}
