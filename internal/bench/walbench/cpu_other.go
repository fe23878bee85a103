//go:build !linux

package walbench

import (
	"errors"
	"time"
)

// errNoProc reports that the CPU time of other processes is not available. The figures that
// need it are left out.
var errNoProc = errors.New("the CPU time of other processes is available on Linux only")

// CPUOf always fails on this system.
func CPUOf(...int) (time.Duration, error) { return 0, errNoProc }

func memoryOf(int) (int64, error) { return 0, errNoProc }

func threadTime() (time.Duration, error) { return 0, errNoProc }

func load() string { return "" }
