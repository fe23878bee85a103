package systemd

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

// Interval and time limit of the attempts to connect to a port that is not open yet.
const (
	tryEvery = 50 * time.Millisecond
	dialFor  = time.Second
)

// Notify sends a state, such as READY=1, to the service manager.
func Notify(ctx context.Context, state string) error {
	name := os.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return nil
	}
	if name[0] == '@' {
		name = "\x00" + name[1:]
	}
	conn, err := (&net.Dialer{}).DialContext(ctx, "unixgram", name)
	if err != nil {
		return fmt.Errorf("NOTIFY_SOCKET: %w", err)
	}
	defer conn.Close() //nolint:errcheck // a datagram needs no close
	_, err = conn.Write([]byte(state))
	return err
}

// ReadyOnceOpen waits until the program accepts connections at address (host:port). Then it
// reports that the program is ready.
func ReadyOnceOpen(ctx context.Context, address string) error {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return nil
	}
	return readyOnce(ctx, func() bool { return open(ctx, address) })
}

// readyOnce waits until open returns true. Then it reports that the program is ready.
func readyOnce(ctx context.Context, open func() bool) error {
	if err := wait.Until(ctx, tryEvery, func() (bool, error) { return open(), nil }); err != nil {
		return err
	}
	return Notify(ctx, "READY=1")
}

// open reports whether a connection to address succeeds.
func open(ctx context.Context, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, dialFor)
	defer cancel()
	// The host in address may be empty or 0.0.0.0. Package net then connects to this machine.
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return false
	}
	conn.Close() //nolint:errcheck // nothing was sent
	return true
}
