package guard

import (
	"context"
	"errors"
	"log/slog"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// A guard whose companion has ended normally waits for hours. Dismiss ends it, and returns only after
// its end.
func TestADismissedGuardEnds(t *testing.T) {
	path := filepath.Join(t.TempDir(), "guard.lock")
	here, err := enter(path)
	must.OK(t, err)
	orders, ended := make(chan Orders, 1), make(chan struct{})
	orders <- Orders{Now: clock(), WritesUntil: clock() + time.Hour, Voters: 3}
	close(orders)
	go func() {
		defer close(ended)
		g := guardian{presence: here, log: slog.New(slog.DiscardHandler), server: &server{}}
		g.run(context.Background(), orders)
		here.file.Close()
	}()
	if err := Dismiss(t.Context(), path); err != nil {
		t.Fatalf("Dismiss() = %v", err)
	}
	select {
	case <-ended:
	case <-time.After(time.Second):
		t.Error("Dismiss() returned before the guard had ended")
	}
	next, err := enter(path)
	must.OK(t, err)
	defer next.file.Close()
	if next.dismissed() {
		t.Error("the guard of the next companion is dismissed too")
	}
}

func TestDismissWithoutAGuardReturnsAtOnce(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := Dismiss(ctx, filepath.Join(t.TempDir(), "guard.lock")); err != nil {
		t.Errorf("Dismiss() = %v", err)
	}
}

func TestDismissLetsTheSessionsOfAnEndedGuardContinue(t *testing.T) {
	path := filepath.Join(t.TempDir(), "guard.lock")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	session := exec.CommandContext(ctx, "cat")
	input, err := session.StdinPipe()
	must.OK(t, errors.Join(err, session.Start()))
	must.OK(t, errors.Join(session.Process.Signal(syscall.SIGSTOP), input.Close()))
	(&writers{file: path + heldSuffix}).store([]int{session.Process.Pid})
	must.OK(t, Dismiss(ctx, path))
	if err := session.Wait(); err != nil {
		t.Errorf("the suspended process has not continued: %v", err)
	}
}
