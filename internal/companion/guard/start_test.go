package guard

import (
	"bufio"
	"errors"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// piped returns a Guard without a process, and the end of the pipe from which the process would read.
func piped(t *testing.T) (*Guard, *bufio.Reader) {
	t.Helper()
	in, orders, err := os.Pipe()
	must.OK(t, err)
	t.Cleanup(func() {
		in.Close()
		orders.Close()
	})
	return &Guard{orders: orders}, bufio.NewReader(in)
}

func TestOrdersForAFrozenGuardFailWithoutWaiting(t *testing.T) {
	g, _ := piped(t)
	for range 1 << 20 {
		err := g.sendLocked(Orders{})
		if errors.Is(err, errFrozen) {
			return
		}
		must.OK(t, err)
	}
	t.Error("a pipe that nobody reads has taken all orders")
}

// The sender shares one processor with others, so it is often interrupted for tens of milliseconds.
func TestABusyCompanionDoesNotTakeItsGuardForFrozen(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	g, in := piped(t)
	var done atomic.Bool
	var others sync.WaitGroup
	defer others.Wait()
	defer done.Store(true)
	others.Go(func() {
		for !done.Load() { // it keeps the processor busy
		}
	})
	for began := time.Now(); time.Since(began) < time.Second; {
		must.OK(t, g.sendLocked(Orders{}))
		_, err := in.ReadSlice('\n')
		must.OK(t, err)
	}
}
