package postmaster

import (
	"context"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/heliosdb/helios/internal/wait"
)

// A subreaper gets orphans as the first process of a container does.
func TestOrphansOfShellsAreReaped(t *testing.T) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		t.Skip(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := exec.CommandContext(ctx, "sh", "-c", "{ while kill -0 $$; do sleep 0.01; done; } &").Run(); err != nil {
		t.Fatal(err)
	}
	if err := wait.Until(ctx, time.Millisecond, func() (bool, error) { return len(deadChildren()) == 1, nil }); err != nil {
		t.Fatal("the orphan has not become a zombie:", err)
	}
	seen := reapSeen(nil)
	if len(deadChildren()) != 1 {
		t.Error("a child was reaped before its goroutine had time for that")
	}
	if reapSeen(seen); len(deadChildren()) != 0 {
		t.Error("the orphan is still a zombie")
	}
}
