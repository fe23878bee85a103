//go:build !linux

package affinity

import "errors"

var errSystem = errors.New("only Linux can bind processes to processors")

// Allowed returns an error on this system.
func Allowed() ([]int, error) { return nil, errSystem }

// Bind returns an error on this system.
func Bind([]int, ...int) error { return errSystem }
