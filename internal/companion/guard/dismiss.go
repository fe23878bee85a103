package guard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

// dismissInterval is the time between two looks for a dismissal. A guard looks for one only when its
// companion has ended.
const dismissInterval = 200 * time.Millisecond

// Dismiss ends the guards that protect a server after the end of its companion, and returns when they
// have ended and the sessions that they had suspended continue. The parameter presence is the Config.Presence of these guards.
func Dismiss(ctx context.Context, presence string) error {
	f, err := os.OpenFile(presence, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // releases the lock
	if _, err := f.WriteString("dismissed\n"); err != nil {
		return err
	}
	err = wait.Until(ctx, dismissInterval/4, func() (bool, error) {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return false, nil
		}
		return err == nil, err
	})
	if err != nil {
		return fmt.Errorf("guard: the process %s does not end: %w", childName, err)
	}
	return (&writers{file: presence + heldSuffix}).release() // a guard that finds the companion's lock taken leaves them to its successor
}

// A presence is the open file that a guard keeps locked as long as it runs. Several guards can share
// the lock. The file is empty until the guards are dismissed.
type presence struct{ file *os.File }

func enter(path string) (presence, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return presence{}, err
	}
	return presence{f}, syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB)
}

// dismissed reports whether the server needs no guard any longer.
func (p presence) dismissed() bool {
	info, err := p.file.Stat()
	return err == nil && info.Size() > 0
}
