package hook

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

// execute runs the program until it ends or ctx ends, and then kills its process group. An error has the
// end of its output.
func execute(ctx context.Context, program string, f Facts) error {
	input, err := json.Marshal(f)
	if err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(f.PrimaryPostgres) // both are empty without a primary
	var output tail
	cmd := exec.CommandContext(ctx, program, string(f.Role), host, port)
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = "/", bytes.NewReader(append(input, '\n')), &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 100 * time.Millisecond // a child may keep the pipes open
	// If the companion is killed, its program must not continue beside that of the next companion.
	p, err := postmaster.Start(cmd, syscall.SIGKILL)
	if err == nil {
		<-p.Done()
		cmd.Cancel() //nolint:errcheck // usually no process is left
		if cmd.ProcessState != nil && cmd.ProcessState.Success() {
			return nil
		}
		err = errors.New(cmd.ProcessState.String())
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if said := strings.Fields(strings.ToValidUTF8(string(output), "")); len(said) > 0 {
		return &outputError{err, strings.Join(said, " ")}
	}
	return err
}

// An outputError is a failure with the end of the program's output, which may contain secrets or data.
type outputError struct {
	err    error
	output string
}

// Error implements error.
func (e *outputError) Error() string { return fmt.Sprintf("%v: %s", e.err, e.output) }

// Unwrap returns the failure without the output.
func (e *outputError) Unwrap() error { return e.err }

// public returns the text of an error as clients without credentials may see it.
func public(err error) string {
	if e, ok := errors.AsType[*outputError](err); ok {
		return e.err.Error() + "; the companion's log has its output"
	}
	return err.Error()
}

// tailSize is the number of bytes of a program's output that are kept.
const tailSize = 300

// A tail keeps the end of what is written to it.
type tail []byte

// Write implements [io.Writer].
func (t *tail) Write(b []byte) (int, error) {
	*t = append(*t, b[max(0, len(b)-tailSize):]...)
	*t = (*t)[max(0, len(*t)-tailSize):]
	return len(b), nil
}
