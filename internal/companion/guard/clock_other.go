//go:build !linux

package guard

import "time"

var started = time.Now()

// clock returns the time since this process started. It is never 0.
func clock() time.Duration { return time.Since(started) + 1 }
