//go:build unix && !linux

package companions

// endPrograms does nothing: this system has no /proc to find the processes.
func endPrograms(string) error { return nil }
