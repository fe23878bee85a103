package guard

import (
	"time"

	"golang.org/x/sys/unix"
)

// clock returns the time since the machine started, including the time in which it was suspended.
func clock() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("guard: clock_gettime(CLOCK_BOOTTIME): " + err.Error()) // exists since Linux 2.6.39
	}
	return time.Duration(ts.Nano())
}
