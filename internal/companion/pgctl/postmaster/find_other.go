//go:build unix && !linux

package postmaster

import (
	"fmt"
	"math"
	"os/exec"
	"strings"
	"time"
)

// startSlack is the permitted difference between the start time of a process and the one
// in postmaster.pid. Both are in whole seconds, and the file is written a moment later.
const startSlack = 5 * time.Second

// worksIn reports whether a process runs a PostgreSQL server program. It does not check
// the working directory, which would need a tool that may be missing.
func worksIn(pid int, _ string) (bool, error) {
	program, err := exec.Command("ps", "-o", "comm=", "-p", fmt.Sprint(pid)).Output()
	if err != nil {
		return false, ignoreExit(err)
	}
	return isServerProgram(strings.TrimSpace(string(program))), nil
}

// isPostmaster reports whether the process in lock runs a server program, was started at
// the time in the file, and is not the child of another server process.
func isPostmaster(lock LockFile, dir string) (bool, error) {
	if ours, err := worksIn(lock.PID, dir); err != nil || !ours {
		return false, err
	}
	out, err := exec.Command("ps", "-o", "ppid=,lstart=", "-p", fmt.Sprint(lock.PID)).Output()
	if err != nil {
		return false, ignoreExit(err)
	}
	var parent int
	text := strings.TrimSpace(string(out))
	if _, err := fmt.Sscan(text, &parent); err != nil {
		return false, fmt.Errorf("pgctl: cannot parse %q from ps: %w", text, err)
	}
	_, begun, _ := strings.Cut(text, " ")
	start, err := time.ParseInLocation("Mon Jan _2 15:04:05 2006", strings.TrimSpace(begun), time.Local)
	if err != nil {
		return false, fmt.Errorf("pgctl: cannot parse %q from ps: %w", text, err)
	}
	if math.Abs(float64(start.Sub(lock.start))) > float64(startSlack) {
		return false, nil
	}
	child, err := worksIn(parent, dir)
	return !child, err
}

// CommandLine returns nil, because ps does not separate arguments. Callers use
// postmaster.opts instead.
func CommandLine(int) ([]string, error) { return nil, nil }

// Stragglers returns none, because the working directory of a process is unknown here.
func Stragglers(string) ([]int, error) { return nil, nil }
