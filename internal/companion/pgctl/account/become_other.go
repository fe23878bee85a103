//go:build !linux

package account

// permitInspection is needed on Linux only.
func permitInspection() error { return nil }
