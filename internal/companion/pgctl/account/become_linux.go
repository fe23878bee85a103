package account

import "syscall"

// permitInspection lets other processes of the same user inspect this one, which the kernel
// forbids after a change of the user (PR_SET_DUMPABLE in prctl(2)). Companions look at the
// processes of their user to find those of a server.
func permitInspection() error {
	if _, _, err := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_DUMPABLE, 1, 0); err != 0 {
		return err
	}
	return nil
}
