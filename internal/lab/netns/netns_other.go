//go:build unix && !linux

package netns

import (
	"context"
	"errors"
	"net"
	"os/exec"
)

// Subnet contains the addresses of all hosts in every network.
const Subnet = "10.77.0.0/24"

// errLinux is the error on systems other than Linux.
var errLinux = errors.New("network namespaces need Linux")

// A Network cannot be created on this system.
type Network struct{}

// Available returns an error, since there are no network namespaces on this system.
func Available() error { return errLinux }

// New returns an error, since there are no network namespaces on this system.
func New(...string) (*Network, error) { return nil, errLinux }

// Addr returns "".
func (*Network) Addr(string) string { return "" }

// Wrap does nothing.
func (*Network) Wrap(string, *exec.Cmd) {}

// Dial returns a function that always returns an error.
func (*Network) Dial(string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(context.Context, string, string) (net.Conn, error) { return nil, errLinux }
}

// Isolate returns an error.
func (*Network) Isolate(string) error { return errLinux }

// Heal returns an error.
func (*Network) Heal() error { return errLinux }

// Close does nothing.
func (*Network) Close() error { return nil }
