package companions

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
)

// ErrRecovered is returned by StallRecovery if the crash recovery had ended before it was stopped.
var ErrRecovered = errors.New("the crash recovery was too fast to be stopped")

// StallRecovery kills one backend of a primary, as the kernel does when memory is short. It then
// stops the process that performs the crash recovery with SIGSTOP. The postmaster continues to run,
// and refuses every session. The function resume lets the recovery continue, if its process still
// exists. StallRecovery works only on Linux.
func (n *Node) StallRecovery(ctx context.Context, backend int) (resume func() error, err error) {
	var postmaster int
	err = n.onPostgres(func(i *pgctl.Instance) error {
		postmaster = i.PID()
		return syscall.Kill(backend, syscall.SIGKILL)
	})
	if err != nil {
		return nil, err
	}
	for began := time.Now(); time.Since(began) < 5*time.Second; {
		startup, err := startupProcess(postmaster)
		if err != nil {
			return nil, fmt.Errorf("postmaster of %s: %w", n.Name, err)
		}
		if startup != nil && startup.Signal(syscall.SIGSTOP) == nil {
			return func() error {
				if err := startup.Signal(syscall.SIGCONT); !errors.Is(err, os.ErrProcessDone) {
					return err
				}
				return nil
			}, nil
		}
		if err := wait.For(ctx, 200*time.Microsecond); err != nil {
			return nil, err
		}
	}
	return nil, ErrRecovered
}

// startupProcess returns the child of a postmaster that performs recovery, or nil if there is none.
func startupProcess(postmaster int) (*os.Process, error) {
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", postmaster))
	if err != nil {
		return nil, err
	}
	for child := range strings.FieldsSeq(string(children)) {
		title, _ := os.ReadFile("/proc/" + child + "/cmdline") // empty if the child has ended
		if pid, err := strconv.Atoi(child); err == nil && bytes.Contains(title, []byte(": startup")) {
			return os.FindProcess(pid)
		}
	}
	return nil, nil
}
