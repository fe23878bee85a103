//go:build unix && !linux

package postmaster

// FreeSharedMemory does nothing: other systems free the segments when the machine restarts.
func FreeSharedMemory(string) error { return nil }
