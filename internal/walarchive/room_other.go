//go:build !linux && !darwin

package walarchive

import "errors"

// freeSpace is not supported on this system.
func freeSpace(string) (free, total int64, err error) { return 0, 0, errors.ErrUnsupported }
