package relay_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/wal/relay"
)

// relaySettings names the environment variable that makes this test binary run as a relay.
const relaySettings = "HELIOS_TEST_RELAY"

// processSettings are the settings of a relay in its own process.
type processSettings struct {
	Name, Source, Listen string
	Buffer               int64
	Acknowledge          relay.Policy
	Spool                string
}

// runRelay runs a relay and returns the exit code. It stops when its standard input is closed, so
// that it does not outlive the tests.
func runRelay(settings string) int {
	if err := relayUntilEOF(settings); err != nil {
		fmt.Fprintln(os.Stderr, "relay:", err)
		return 1
	}
	return 0
}

func relayUntilEOF(settings string) error {
	var s processSettings
	if err := json.Unmarshal([]byte(settings), &s); err != nil {
		return err
	}
	cfg := relay.DefaultConfig()
	cfg.Name, cfg.BufferSize, cfg.Acknowledge, cfg.SpoolDir = s.Name, s.Buffer, s.Acknowledge, s.Spool
	cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, nil))
	var err error
	cfg.Source, err = relay.ParseSource(s.Source)
	if err != nil {
		return err
	}
	r, err := relay.New(cfg)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", s.Listen)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		io.Copy(io.Discard, os.Stdin) // returns when the parent process ends
	}()
	if err := r.Run(ctx, listener); ctx.Err() == nil {
		return err
	}
	return nil
}

// A relayProcess is a relay in its own process, which can be killed.
type relayProcess struct {
	t        testing.TB
	settings processSettings
	port     int
	cmd      *exec.Cmd
	stdin    io.Closer
}

// startRelayProcess is like startRelay, but the relay runs in its own process.
func startRelayProcess(t testing.TB, name, source string, edit ...func(*processSettings)) *relayProcess {
	t.Helper()
	port := harness.FreePort(t)
	r := &relayProcess{t: t, port: port, settings: processSettings{
		Name: name, Source: source, Listen: fmt.Sprintf("127.0.0.1:%d", port), Buffer: 64 << 20,
	}}
	for _, e := range edit {
		e(&r.settings)
	}
	t.Cleanup(r.kill)
	r.start()
	return r
}

func (r *relayProcess) start() {
	r.t.Helper()
	settings, err := json.Marshal(r.settings)
	pgtest.OK(r.t, err)
	r.cmd = exec.Command(thisProgram()) // without a context, because kill ends the process
	r.cmd.Env = append(os.Environ(), relaySettings+"="+string(settings))
	r.cmd.Stderr = harness.Output(r.t, r.settings.Name)
	r.stdin, err = r.cmd.StdinPipe()
	pgtest.OK(r.t, err)
	pgtest.OK(r.t, r.cmd.Start())
}

// stop stops the relay cleanly.
func (r *relayProcess) stop() {
	r.t.Helper()
	pgtest.OK(r.t, r.stdin.Close())
	pgtest.OK(r.t, r.cmd.Wait())
	r.cmd = nil
}

// kill ends the relay like kill -9, if it runs.
func (r *relayProcess) kill() {
	if r.cmd == nil {
		return
	}
	r.cmd.Process.Kill() // an error means that it has already ended
	r.cmd.Wait()         // it returns an error for the kill
	r.cmd = nil
}

func (r *relayProcess) conninfo(name string) string { return relayConninfo(r.port, name) }
