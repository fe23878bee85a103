package walbench

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime/pprof"
	"sync"
	"syscall"
	"time"

	"github.com/heliosdb/helios/wal/relay"
)

// Environment variables of a child process.
const (
	roleVariable    = "HELIOS_WALBENCH_ROLE"    // relay or drain; requests arrive on standard input
	profileVariable = "HELIOS_WALBENCH_PROFILE" // directory for CPU profiles of the relays
)

// A role is the function of a child process. It handles requests until its input ends.
type role interface {
	// answer handles one request.
	answer(ctx context.Context, request json.RawMessage) (any, error)
	// close stops everything that the role has started.
	close() error
}

// Child runs the role of this process if a benchmark has started the process as a child. Afterwards
// it returns the exit status and true. In any other process, it returns false at once. The main
// function must call Child first. The relays of the benchmark use zstd.
func Child(zstd relay.Codec) (code int, is bool) {
	var r role
	switch os.Getenv(roleVariable) {
	case "relay":
		r = &relayRole{zstd: zstd}
	case "drain":
		r = &drainRole{}
	default:
		return 0, false
	}
	if err := serveRole(context.Background(), r, os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "walbench:", err)
		return 1, true
	}
	return 0, true
}

// reply is the response to a request.
type reply struct {
	Error string          `json:"error,omitempty"`
	Body  json.RawMessage `json:"body,omitempty"`
}

// serveRole handles the requests in the input until it ends.
func serveRole(ctx context.Context, r role, in io.Reader, out io.Writer) error {
	lines := json.NewDecoder(in)
	answers := json.NewEncoder(out)
	for {
		var request json.RawMessage
		if err := lines.Decode(&request); err != nil {
			if errors.Is(err, io.EOF) {
				err = nil
			}
			return errors.Join(err, r.close())
		}
		body, err := r.answer(ctx, request)
		var a reply
		if err != nil {
			a.Error = err.Error()
		} else {
			a.Body, err = json.Marshal(body)
			if err != nil {
				return errors.Join(err, r.close())
			}
		}
		if err := answers.Encode(a); err != nil {
			return errors.Join(err, r.close())
		}
	}
}

// A child is a process that the benchmark has started. Only one goroutine at a time may use
// it.
type child struct {
	name string
	cmd  *exec.Cmd
	in   io.WriteCloser
	out  *json.Decoder
	said *tail // last bytes of its standard error output

	ended sync.Once
	err   error
}

// startChild starts this program again in a role.
func startChild(name, as string, env ...string) (*child, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	c := &child{name: name, said: &tail{}}
	c.cmd = exec.Command(self) //nolint:noctx // it ends when its input ends
	c.cmd.Env = append(append(os.Environ(), roleVariable+"="+as), env...)
	c.cmd.Stderr = c.said
	// Ctrl-C must not reach the child. This process cleans up first, and then stops the child.
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.in, err = c.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := c.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	c.out = json.NewDecoder(bufio.NewReader(out))
	if err := c.cmd.Start(); err != nil {
		return nil, err
	}
	return c, nil
}

// pid returns the process ID.
func (c *child) pid() int { return c.cmd.Process.Pid }

// ask sends a request and decodes the response into body, unless body is nil. If ctx ends, it kills
// the child.
func (c *child) ask(ctx context.Context, request, body any) error {
	stop := context.AfterFunc(ctx, func() { c.cmd.Process.Kill() }) //nolint:errcheck // it has ended already
	defer stop()
	fail := func(err error) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return fmt.Errorf("%s: %w%s", c.name, err, c.said.last())
	}
	if err := json.NewEncoder(c.in).Encode(request); err != nil {
		return fail(err)
	}
	var a reply
	if err := c.out.Decode(&a); err != nil {
		return fail(err)
	}
	if a.Error != "" {
		return fail(errors.New(a.Error))
	}
	if body == nil {
		return nil
	}
	return json.Unmarshal(a.Body, body)
}

// freeze stops the process, and thaw continues it.
func (c *child) freeze() error { return c.cmd.Process.Signal(syscall.SIGSTOP) }
func (c *child) thaw() error   { return c.cmd.Process.Signal(syscall.SIGCONT) }

// farewellTimeout is how long a child may take to end before it is killed.
const farewellTimeout = 10 * time.Second

// close ends the process. It may be called more than once.
func (c *child) close() error {
	c.ended.Do(func() {
		c.thaw()     //nolint:errcheck // it has ended already
		c.in.Close() //nolint:errcheck // it has ended already
		late := time.AfterFunc(farewellTimeout, func() { c.cmd.Process.Kill() })
		defer late.Stop()
		if err := c.cmd.Wait(); err != nil {
			c.err = fmt.Errorf("%s: %w%s", c.name, err, c.said.last())
		}
	})
	return c.err
}

// tail keeps the last bytes that were written to it.
type tail struct {
	mu   sync.Mutex
	text []byte // guarded by mu
}

// tailSize is the maximum size of the text.
const tailSize = 2000

// Write implements [io.Writer].
func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, p...)
	if over := len(t.text) - tailSize; over > 0 {
		t.text = append(t.text[:0], t.text[over:]...)
	}
	return len(p), nil
}

// last returns the text as a suffix for an error message.
func (t *tail) last() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.text) == 0 {
		return ""
	}
	return ": " + string(t.text)
}

// startProfile starts a CPU profile of this process if the environment variable is set. The
// returned function stops it.
func startProfile(name string) (stop func(), err error) {
	dir := os.Getenv(profileVariable)
	if dir == "" {
		return func() {}, nil
	}
	f, err := os.Create(fmt.Sprintf("%s/%s-%d.pprof", dir, name, os.Getpid()))
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() {
		pprof.StopCPUProfile()
		f.Close() //nolint:errcheck // an incomplete profile does not matter
	}, nil
}
