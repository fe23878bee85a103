//go:build !unix

package sidebyside

import "time"

// processCPU returns 0, since the processor time is not known on this system.
func processCPU() time.Duration { return 0 }
