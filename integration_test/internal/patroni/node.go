package patroni

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// A Node is a Patroni and its PostgreSQL server.
type Node struct {
	Name     string
	Postgres string // host:port

	api     string // host:port
	cluster *Cluster
	patroni *process
}

// API returns the host:port of the node's REST API.
func (n *Node) API() string { return n.api }

func (n *Node) dir() string { return filepath.Join(n.cluster.dir, n.Name) }

// Start starts Patroni, which starts PostgreSQL.
func (n *Node) Start(ctx context.Context) (err error) {
	n.patroni, err = n.cluster.run(ctx, n.Name, "patroni", n.dir()+".yml")
	return err
}

// Kill kills all processes of the node, like a crash of its machine.
func (n *Node) Kill(ctx context.Context) error {
	defer n.patroni.reap()
	return errors.Join(n.patroni.signal(syscall.SIGKILL), n.onPostgres(ctx, (*pgctl.Instance).Kill))
}

// Freeze stops all processes of the node with SIGSTOP, like a machine that hangs.
func (n *Node) Freeze(ctx context.Context) error {
	return errors.Join(n.patroni.signal(syscall.SIGSTOP), n.onPostgres(ctx, (*pgctl.Instance).Freeze))
}

// Thaw continues all processes of the node.
func (n *Node) Thaw(ctx context.Context) error {
	return errors.Join(n.onPostgres(ctx, (*pgctl.Instance).Thaw), n.patroni.signal(syscall.SIGCONT))
}

// onPostgres calls the function do with the node's server, if that runs.
func (n *Node) onPostgres(ctx context.Context, do func(*pgctl.Instance) error) error {
	if _, err := os.Stat(filepath.Join(n.dir(), "postmaster.pid")); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	i, err := pgctl.New(pgctl.Config{Dir: n.dir(), Name: n.Name})
	if err != nil {
		return err
	}
	if running, err := i.Adopt(ctx); err != nil || !running {
		return err
	}
	return do(i)
}

// A process is a program with its children, in a process group of their own. A postmaster leaves
// that group. A nil *process does not run.
type process struct{ cmd *exec.Cmd }

// run starts a program as the user of PostgreSQL. It continues after the end of ctx.
func (c *Cluster) run(ctx context.Context, name, program string, args ...string) (*process, error) {
	cmd, err := pgctl.Command(context.WithoutCancel(ctx), c.dir, filepath.Join(c.opts.Programs, program), args...)
	if err != nil {
		return nil, err
	}
	out := c.opts.Output(name)
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return &process{cmd}, nil
}

// signal sends a signal to the process group. Its ID cannot be reused before reap is called.
func (p *process) signal(sig syscall.Signal) error {
	if p == nil || p.cmd.ProcessState != nil {
		return nil
	}
	if err := syscall.Kill(-p.cmd.Process.Pid, sig); !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}

// reap waits until a killed program has ended, and its output was written.
func (p *process) reap() {
	if p != nil {
		p.cmd.Wait() //nolint:errcheck // a killed program ends with an error
	}
}
