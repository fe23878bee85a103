//go:build unix && !linux

package postmaster

import (
	"bytes"
	"fmt"
	"os/exec"
	"syscall"
)

// dieWithParent does nothing: only Linux has a signal for the end of the parent.
func dieWithParent(*syscall.SysProcAttr, syscall.Signal) {}

// Tree returns the process with the ID root, followed by its descendants. It skips processes
// that end meanwhile.
func Tree(root int) ([]Stat, error) {
	out, err := exec.Command("ps", "-axo", "pid=,ppid=,state=").Output()
	if err != nil {
		return nil, fmt.Errorf("pgctl: ps: %w", err)
	}
	below := map[int][]Stat{}
	var tree []Stat
	for line := range bytes.Lines(out) {
		var q Stat
		if _, err := fmt.Sscanf(string(line), "%d %d %c", &q.PID, &q.Parent, &q.state); err != nil {
			return nil, fmt.Errorf("pgctl: cannot parse %q from ps: %w", line, err)
		}
		if q.PID == root {
			tree = append(tree, q)
		}
		below[q.Parent] = append(below[q.Parent], q)
	}
	for i := 0; i < len(tree); i++ {
		tree = append(tree, below[tree[i].PID]...)
	}
	return tree, nil
}

// reapOrphans does nothing: on these systems orphans become children of process 1 only.
func reapOrphans() {}

// deadChildren returns none, for the same reason.
func deadChildren() []Stat { return nil }
