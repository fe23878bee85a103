package postmaster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// dieWithParent makes the kernel send sig to the child when the thread that has started the child
// ends. This is when this process ends, or earlier.
func dieWithParent(attr *syscall.SysProcAttr, sig syscall.Signal) { attr.Pdeathsig = sig }

// Tree returns the process with the ID root, followed by its descendants. It skips processes
// that end meanwhile.
func Tree(root int) ([]Stat, error) {
	q, ok, err := readProc(root)
	if err != nil || !ok {
		return nil, err
	}
	tree := []Stat{q}
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", root, root))
	if err != nil && !gone(err) {
		return nil, err
	}
	for field := range strings.FieldsSeq(string(children)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, err
		}
		below, err := Tree(pid)
		if err != nil {
			return nil, err
		}
		tree = append(tree, below...)
	}
	return tree, nil
}

// readProc reads the state of a process; ok is false if it does not exist.
func readProc(pid int) (q Stat, ok bool, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if gone(err) {
		return Stat{}, false, nil
	}
	if err != nil {
		return Stat{}, false, err
	}
	q = Stat{PID: pid}
	// The name is in parentheses and may contain any byte, even ')'.
	end := bytes.LastIndexByte(stat, ')')
	rest := stat[end+1:]
	if _, err := fmt.Sscanf(string(rest), " %c %d", &q.state, &q.Parent); err != nil {
		return Stat{}, false, fmt.Errorf("pgctl: cannot parse %q: %w", stat, err)
	}
	q.name = string(stat[bytes.IndexByte(stat, '(')+1 : end])
	if fields := bytes.Fields(rest); len(fields) >= 20 { // rest begins with field 3; starttime is field 22
		q.start, err = strconv.ParseUint(string(fields[19]), 10, 64)
	}
	return q, true, err
}

// reapOrphans reaps dead server processes that have become our children, because their
// postmaster died first.
func reapOrphans() {
	if !waited.TryLock() {
		return // skip it this time: the child may be a program that another goroutine waits for
	}
	defer waited.Unlock()
	for _, q := range deadChildren() {
		if isServerProgram(q.name) {
			reap(q.PID)
		}
	}
}

// deadChildren returns the children of this process that have ended, and are not reaped yet.
func deadChildren() (dead []Stat) {
	children, _ := filepath.Glob("/proc/self/task/*/children") // the pattern is well-formed
	for _, list := range children {
		pids, _ := os.ReadFile(list) // the file of a thread that has ended is missing
		for field := range strings.FieldsSeq(string(pids)) {
			pid, _ := strconv.Atoi(field) // there is no process 0
			if q, ok, err := readProc(pid); ok && err == nil && q.Dead() {
				dead = append(dead, q)
			}
		}
	}
	return dead
}
