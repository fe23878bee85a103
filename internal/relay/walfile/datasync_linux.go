package walfile

import (
	"errors"
	"os"
	"syscall"
)

// datasync flushes the content and the size of a file to the device.
func datasync(f *os.File) error {
	for {
		err := syscall.Fdatasync(int(f.Fd()))
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}
