//go:build !linux && !darwin

package space

import "errors"

// Of is not supported on this system.
func Of(string) (Disk, error) { return Disk{}, errors.ErrUnsupported }
