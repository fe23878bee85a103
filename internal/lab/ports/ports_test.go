package ports

import (
	"net"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// lockedPort names the environment variable that makes this test binary try to lock a port.
const lockedPort = "HELIOS_TEST_LOCKED_PORT"

func TestOtherProcessesCannotTakeATakenPort(t *testing.T) {
	tier.Quick(t)
	if text := os.Getenv(lockedPort); text != "" {
		port, err := strconv.Atoi(text)
		must.OK(t, err)
		held.mu.Lock()
		defer held.mu.Unlock()
		if lockPortLocked(port, syscall.F_WRLCK) {
			t.Errorf("port %d could be locked", port)
		}
		return
	}
	port, err := Take()
	must.OK(t, err)
	ask := func() error {
		other := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		other.Env = append(os.Environ(), lockedPort+"="+strconv.Itoa(port))
		return other.Run()
	}
	if err := ask(); err != nil {
		t.Errorf("another process can take port %d: %v", port, err)
	}
	Give(port)
	if err := ask(); err == nil {
		t.Errorf("another process cannot take port %d after it was given back", port)
	}
}

func TestAPortWithAListenerIsNotFree(t *testing.T) {
	tier.Quick(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	defer l.Close()
	if port := l.Addr().(*net.TCPAddr).Port; tryBind(port) == nil {
		t.Errorf("tryBind(%d) = nil, want an error", port)
	}
}

func TestATakenPortIsFreeWhileProgramsAreStarted(t *testing.T) {
	tier.Quick(t)
	done := make(chan struct{})
	var starting sync.WaitGroup
	defer starting.Wait()
	starting.Go(func() {
		defer close(done)
		for range 100 {
			if err := exec.Command("true").Run(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 2000 {
		port, err := Take()
		must.OK(t, err)
		t.Cleanup(func() { Give(port) })
		l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port))
		must.OK(t, err)
		must.OK(t, l.Close())
		select {
		case <-done:
			return
		default:
		}
	}
}
