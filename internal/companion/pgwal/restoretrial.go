package pgwal

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
)

// trialLimit is the time after which a restore_command counts as hanging.
const trialLimit = 20 * time.Second

// TryRestoreCommand asks restore_command for a history file that no archive has. It returns what is wrong
// with the command, as the rest of a sentence; "" if the command reports a missing file, or is empty. The
// result contains nothing of the command and its output, which may have secrets.
func (w *Dir) TryRestoreCommand(ctx context.Context, command string) (fault string) {
	if command == "" {
		return ""
	}
	const local = datadir.InsidePrefix + "trial"
	defer disk.RemoveFile(filepath.Join(w.Path(), local)) //nolint:errcheck // it rarely exists
	limited, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	const missing = "FFFFFFFF.history"
	err := w.RunCommand(limited, command, missing, local)
	exit, ran := errors.AsType[*exec.ExitError](err)
	switch {
	case ctx.Err() != nil:
		return ""
	case limited.Err() != nil:
		return fmt.Sprintf("has not answered within %v", trialLimit)
	case err == nil:
		return "succeeds for a file that does not exist"
	case !ran: // the data directory is being replaced
		return ""
	case exit.ExitCode() == 126, exit.ExitCode() == 127: // "Exit Status for Commands" in POSIX's Shell Command Language
		return "names a program that does not exist or cannot be run"
	case exit.ExitCode() < 0, exit.ExitCode() > 125:
		return "has failed with " + exit.String()
	case exit.ExitCode() == 2 && w.RunCommand(ctx, "set -n\n"+command, missing, local) != nil:
		return "has a syntax error"
	}
	return ""
}
