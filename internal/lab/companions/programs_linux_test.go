package companions

import (
	"os/exec"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A companion that is killed while it starts a program leaves a child that looks like the
// companion. initdb leaves a shell that has not started the server yet. endPrograms must end both.
func TestEndPrograms(t *testing.T) {
	tier.CI(t)
	dir := t.TempDir()
	begin := func(arg string, env ...string) (ended chan error, end func() error) {
		cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", "read forever", "helios", arg) //nolint:gosec // no input from outside
		cmd.Args[0], cmd.Env = "sh", env
		in, err := cmd.StdinPipe()
		pgtest.OK(t, err)
		pgtest.OK(t, cmd.Start())
		ended = make(chan error, 1)
		go func() { ended <- cmd.Wait() }()
		return ended, in.Close
	}
	companion, _ := begin("--state=" + dir + "/n1.state")
	server, _ := begin("/usr/bin/postgres --check", "LANG=C", "PGDATA="+dir+"/n1")
	alien, end := begin(dir + "/n1.state")
	pgtest.OK(t, endPrograms(dir))
	for what, ended := range map[string]chan error{"companion": companion, "server": server} {
		select {
		case <-ended:
		case <-time.After(10 * time.Second):
			t.Errorf("a process that becomes a %s of the cluster still runs", what)
		}
	}
	pgtest.OK(t, end())
	// The process outside the cluster has survived. Its shell now ends with status 1, because the
	// shell command `read` has reached the end of the input.
	if err := <-alien; err == nil || err.Error() != "exit status 1" {
		t.Errorf("a process outside the cluster was ended: %v", err)
	}
}
