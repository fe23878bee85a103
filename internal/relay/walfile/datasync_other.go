//go:build !linux

package walfile

import "os"

// datasync flushes the content and the size of a file to the device.
func datasync(f *os.File) error { return f.Sync() }
